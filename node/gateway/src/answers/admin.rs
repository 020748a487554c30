//! `/actorium/v1/backup`: everything that the store holds, for `actorium backup`. It has the cluster's own keys, which nothing else here
//! gives away, so only those may ask who may do everything: no role of Kubernetes' names this path. What it is made of is the door's business.

use api::status::Status;
use protocol::admin::AdminDoor;

use crate::answers::read::read_status;
use crate::request::{ApiResponse, ResponseBody};

/// Begins to tell it. The end of a backup says that it is one, so that a client knows when it was cut off.
pub async fn give(admin: &dyn AdminDoor) -> Result<ApiResponse, Status> {
    let parts = admin.backup().await.map_err(read_status)?;
    Ok(ApiResponse {
        content_type: "application/octet-stream".into(),
        body: ResponseBody::Parts {
            parts,
            read: Box::pin(std::future::ready(())),
        },
        ..ApiResponse::json(200, "")
    })
}
