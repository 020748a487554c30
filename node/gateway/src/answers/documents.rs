//! What the API says of itself: its health and metrics, its version, and the documents of discovery and OpenAPI, with
//! the tags by which clients know that what they keep is still true.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use actix_web::http::header::HttpDate;
use api::discovery;
use api::status::Status;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::answers::aggregation::Aggregation;
use crate::custom::Custom;
use crate::request::accept::{Form, negotiate};
use crate::request::path::Route;
use crate::request::{ApiRequest, ApiResponse, Now};
use crate::tokens::issuer::Issuer;

/// For how long a document may be kept that is asked for by its hash.
const KEPT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Whether this node can serve, and why not: `/readyz`.
pub type Readiness = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Who knows what the documents say.
pub struct Documents {
    pub custom: Arc<Custom>,
    pub aggregation: Arc<Aggregation>,
    pub issuer: Arc<Issuer>,
    pub version: discovery::BuildVersion,
    pub address: String,
    pub readiness: Readiness,
    pub metrics: Box<dyn Fn() -> String + Send + Sync>,
    pub now: Now,
}

impl Documents {
    /// Answers a request that is about no object.
    pub async fn answer(&self, request: &ApiRequest, route: &Route) -> Result<ApiResponse, Status> {
        let aggregated = negotiate(&request.accept).is_ok_and(|(form, _)| form == Form::AggregatedDiscovery);
        let rows = || self.custom.kinds().with_built_in();
        let found = |document: Option<Value>| document.ok_or_else(Status::no_such_resource);
        let document = match route {
            Route::Health(endpoint) => return self.health(request, endpoint),
            Route::Metrics => return Ok(ApiResponse::text(200, (self.metrics)())),
            Route::Version => discovery::version(&self.version),
            Route::CoreVersions if aggregated => {
                return Ok(aggregated_discovery(request, &discovery::aggregated_core(&rows())));
            }
            Route::Groups if aggregated => {
                let own = discovery::aggregated_groups(&rows());
                let merged = self.aggregation.merge_discovery(&own).await;
                return Ok(aggregated_discovery(request, merged.as_ref().unwrap_or(&own)));
            }
            Route::CoreVersions => discovery::core_versions(&self.address),
            Route::Groups => {
                let mut groups = discovery::groups(&rows());
                self.aggregation.merge_groups(&mut groups);
                groups
            }
            Route::Group(group) => found(self.aggregation.group(group, discovery::group(&rows(), group)))?,
            Route::GroupVersion(group, version) => found(discovery::resources(&rows(), group, version))?,
            Route::Root => discovery::root_paths(&rows()),
            Route::OpenApiV3Index => {
                let mut index = api::openapi::v3_index(&rows());
                self.aggregation.merge_openapi(&mut index);
                index
            }
            Route::OpenApiV3(path) => return self.openapi_v3(request, path),
            Route::OpenApiV2 => {
                let mut whole = api::openapi::v2(&rows());
                self.aggregation.merge_openapi_v2(&mut whole).await;
                let (content_type, body) = api::openapi::v2_encoded(&whole, &request.accept);
                let response = ApiResponse {
                    content_type: content_type.into(),
                    ..ApiResponse::json(200, body.clone())
                };
                return Ok(tagged(request, &hash(&body), || response));
            }
            Route::Issuer => return Ok(self.issuer.discovery(&self.address)),
            Route::IssuerKeys => return self.issuer.keys().await,
            Route::Admin | Route::Backup | Route::Resource(_) | Route::Unknown => {
                return Err(Status::no_such_resource());
            }
        };
        Ok(ApiResponse::value(200, &document))
    }

    /// The document of a group and version. The index names its hash in the query: by that name it never changes.
    fn openapi_v3(&self, request: &ApiRequest, path: &str) -> Result<ApiResponse, Status> {
        let rows = self.custom.kinds().with_built_in();
        let hash = api::openapi::hash_of(&rows, path).ok_or_else(Status::no_such_resource)?;
        let asked = request.parameter("hash");
        if !asked.is_empty() && asked != hash {
            let mut moved = ApiResponse::text(301, "");
            let location = format!("/openapi/v3/{path}?hash={hash}");
            moved.headers.push(("location", location));
            return Ok(moved);
        }
        let document = || api::openapi::v3(&rows, path).unwrap_or_default();
        let mut response = tagged(request, &hash, || ApiResponse::value(200, &document()));
        if !asked.is_empty() {
            let expires = UNIX_EPOCH + Duration::from_millis((self.now)().0) + KEPT_MAX;
            let expires = HttpDate::from(expires).to_string();
            response
                .headers
                .extend([("cache-control", "public, immutable".to_owned()), ("expires", expires)]);
        }
        Ok(response)
    }

    /// `/healthz`, `/livez` and `/readyz`, and each of their checks by its name (`/readyz/ping`).
    fn health(&self, request: &ApiRequest, endpoint: &str) -> Result<ApiResponse, Status> {
        // The replicated store has the name by which probes ask for it elsewhere.
        let checks = [("ping", Ok(())), ("etcd", (self.readiness)())];
        let (endpoint, only) = endpoint.split_once('/').unwrap_or((endpoint, ""));
        if only.is_empty() {
            let excluded = request.all("exclude");
            return Ok(checked(
                endpoint,
                &checks,
                &excluded,
                request.query.contains_key("verbose"),
            ));
        }
        let (_, outcome) = checks
            .into_iter()
            .find(|(name, _)| *name == only)
            .ok_or_else(Status::no_such_resource)?;
        Ok(match outcome {
            Ok(()) => ApiResponse::text(200, "ok"),
            Err(reason) => ApiResponse::text(500, format!("internal server error: {reason}\n")),
        })
    }
}

/// A check's name, and what is wrong.
type Check = (&'static str, Result<(), String>);

/// All checks but the excluded ones, told as Kubernetes tells them. It withholds the reasons; here they say nothing
/// that helps a stranger, and much to whoever runs the node.
fn checked(endpoint: &str, checks: &[Check], excluded: &[String], verbose: bool) -> ApiResponse {
    let (mut text, mut failed) = (String::new(), false);
    for (name, outcome) in checks {
        match outcome {
            _ if excluded.iter().any(|excluded| excluded == name) => {
                text.push_str(&format!("[+]{name} excluded: ok\n"))
            }
            Ok(()) => text.push_str(&format!("[+]{name} ok\n")),
            Err(reason) => {
                failed = true;
                text.push_str(&format!("[-]{name} failed: {reason}\n"));
            }
        }
    }
    let is_known = |name: &&String| checks.iter().any(|(known, _)| known == name);
    let unknown: Vec<String> = excluded
        .iter()
        .filter(|name| !is_known(name))
        .map(|name| format!("{name:?}"))
        .collect();
    if !unknown.is_empty() {
        let list = unknown.join(",");
        text.push_str(&format!(
            "warn: some health checks cannot be excluded: no matches for {list}\n"
        ));
    }
    match (failed, verbose) {
        (true, _) => ApiResponse::text(500, format!("{text}{endpoint} check failed\n")),
        (false, true) => ApiResponse::text(200, format!("{text}{endpoint} check passed\n")),
        (false, false) => ApiResponse::text(200, "ok"),
    }
}

fn aggregated_discovery(request: &ApiRequest, document: &Value) -> ApiResponse {
    let body = document.to_string();
    let mut response = tagged(request, &hash(body.as_bytes()), || ApiResponse {
        content_type: discovery::AGGREGATED_CONTENT_TYPE.into(),
        ..ApiResponse::json(200, body)
    });
    response.headers.push(("cache-control", "public".to_owned()));
    response
}

fn hash(body: &[u8]) -> String {
    Sha256::digest(body).iter().map(|byte| format!("{byte:02X}")).collect()
}

/// A document with its tag, or word that the client has it already.
fn tagged(request: &ApiRequest, hash: &str, document: impl FnOnce() -> ApiResponse) -> ApiResponse {
    let tag = format!("\"{hash}\"");
    let is_known = request
        .if_none_match
        .split(',')
        .any(|known| known.trim().trim_start_matches("W/") == tag);
    let mut response = if is_known {
        ApiResponse::text(304, "")
    } else {
        document()
    };
    response.headers.extend([("etag", tag), ("vary", "Accept".to_owned())]);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::ResponseBody;

    fn told(checks: &[Check], excluded: &[&str], verbose: bool) -> (u16, String) {
        let excluded: Vec<String> = excluded.iter().map(|name| (*name).to_owned()).collect();
        let response = checked("readyz", checks, &excluded, verbose);
        let ResponseBody::Full(body) = response.body else {
            panic!("one text")
        };
        (response.code, String::from_utf8(body.to_vec()).unwrap())
    }

    #[test]
    fn health_is_told_in_kubernetes_words() {
        let well = [("ping", Ok(())), ("etcd", Ok(()))];
        let ill = [("ping", Ok(())), ("etcd", Err("no leader".to_owned()))];
        let cases = [
            (&well, &[][..], false, 200, "ok"),
            (&well, &[], true, 200, "[+]ping ok\n[+]etcd ok\nreadyz check passed\n"),
            (
                &ill,
                &[],
                false,
                500,
                "[+]ping ok\n[-]etcd failed: no leader\nreadyz check failed\n",
            ),
            (&ill, &["etcd"], false, 200, "ok"),
            (
                &ill,
                &["etcd", "x"],
                true,
                200,
                "[+]ping ok\n[+]etcd excluded: ok\nwarn: some health checks cannot be excluded: no matches for \"x\"\n\
                 readyz check passed\n",
            ),
        ];
        for (checks, excluded, verbose, code, text) in cases {
            assert_eq!(told(checks, excluded, verbose), (code, text.to_owned()));
        }
    }
}
