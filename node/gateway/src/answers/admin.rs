//! What is asked below `/actorium/v1`: the shell's messages, and backups. A backup has the cluster's own keys, which nothing else here gives
//! away, so only those may ask who may do everything: no role of Kubernetes' names these paths. The answers are the door's business.

use api::status::Status;
use protocol::admin::{AdminDoor, AdminError, AdminRequest};

use crate::request::{ApiRequest, ApiResponse, ResponseBody};
use crate::stored::read_status;

/// Begins to tell a backup. Its end says that it is one, so that a client knows when it was cut off.
pub async fn backup(admin: &dyn AdminDoor) -> Result<ApiResponse, Status> {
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

/// Carries a message of the shell to its actor.
pub async fn message(admin: &dyn AdminDoor, request: &ApiRequest) -> Result<ApiResponse, Status> {
    let message: AdminRequest = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("not a message for actors: {error}")))?;
    tracing::debug!(cause = %request.cause, user = ?request.user.as_ref().map(|user| &user.name), ?message, "admin");
    match admin.serve(message).await {
        Ok(reply) => Ok(ApiResponse::json(
            200,
            serde_json::to_vec(&reply).map_err(Status::internal)?,
        )),
        Err(error) => {
            let code = match &error {
                AdminError::NoSuchPath { .. } => 404,
                AdminError::NotUnderstood { .. } => 400,
                AdminError::NoAnswer { .. } => 504,
            };
            Ok(ApiResponse::json(
                code,
                serde_json::to_vec(&error).map_err(Status::internal)?,
            ))
        }
    }
}
