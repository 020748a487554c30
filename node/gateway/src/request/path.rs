//! What a request is about, read from its method and path. Pure. Paths follow the API conventions of Kubernetes:
//! `/api/v1/namespaces/NS/pods/NAME/log`, `/apis/apps/v1/deployments`.

use api::custom::CustomKinds;
use api::kinds::{self, Kind, Subresource};

use super::ApiRequest;

/// A request's target.
#[derive(Clone, Debug, PartialEq)]
pub enum Route {
    /// `/`: what there is.
    Root,
    /// `healthz`, `livez`, `readyz`, or one of their checks: `readyz/ping`.
    Health(String),
    /// `/metrics`.
    Metrics,
    /// `/version`.
    Version,
    /// `/api`.
    CoreVersions,
    /// `/apis`.
    Groups,
    /// `/apis/GROUP`.
    Group(String),
    /// `/api/v1` or `/apis/GROUP/VERSION`.
    GroupVersion(String, String),
    /// `/openapi/v2`.
    OpenApiV2,
    /// `/openapi/v3`.
    OpenApiV3Index,
    /// `/openapi/v3/api/v1`: the part after `/openapi/v3/`.
    OpenApiV3(String),
    /// `/.well-known/openid-configuration`: who issues tokens.
    Issuer,
    /// `/openid/v1/jwks`: the keys that tokens are verified with.
    IssuerKeys,
    /// `/actorium/v1/admin`: the shell's messages.
    Admin,
    /// `/actorium/v1/backup`: everything that the store holds.
    Backup,
    /// A collection or an object.
    Resource(Target),
    /// Anything else.
    Unknown,
}

/// A collection, an object or a subresource of one.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// Its kind.
    pub kind: &'static Kind,
    /// The namespace; empty for cluster-scoped kinds and for lists over all namespaces.
    pub namespace: String,
    /// The object's name; `None` for a collection.
    pub name: Option<String>,
    /// What hangs below it.
    pub subresource: Option<Subresource>,
}

/// Reads a path. `custom` are the kinds beside those of the table.
pub fn route(path: &str, custom: &CustomKinds) -> Route {
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    match segments.as_slice() {
        [] => Route::Root,
        ["healthz" | "livez" | "readyz", ..] => Route::Health(segments.join("/")),
        ["metrics"] => Route::Metrics,
        ["version"] => Route::Version,
        ["openapi", "v2"] => Route::OpenApiV2,
        ["openapi", "v3"] => Route::OpenApiV3Index,
        ["openapi", "v3", rest @ ..] => Route::OpenApiV3(rest.join("/")),
        [".well-known", "openid-configuration"] => Route::Issuer,
        ["openid", "v1", "jwks"] => Route::IssuerKeys,
        ["actorium", "v1", "admin"] => Route::Admin,
        ["actorium", "v1", "backup"] => Route::Backup,
        ["api"] => Route::CoreVersions,
        ["api", version] => Route::GroupVersion(String::new(), (*version).to_owned()),
        ["api", version, rest @ ..] => resource("", version, rest, custom),
        ["apis"] => Route::Groups,
        ["apis", group] => Route::Group((*group).to_owned()),
        ["apis", group, version] => Route::GroupVersion((*group).to_owned(), (*version).to_owned()),
        ["apis", group, version, rest @ ..] => resource(group, version, rest, custom),
        _ => Route::Unknown,
    }
}

/// What a path of the years before `?watch=true` asks for (`/api/v1/watch/namespaces/NS/pods/NAME`): the path of the
/// collection, and the name of the only object that is watched. `None` for all other paths.
pub fn legacy_watch(path: &str) -> Option<(String, Option<&str>)> {
    if !path.contains("/watch/") {
        return None; // as almost every request is
    }
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let (root, rest) = match segments.as_slice() {
        ["api", _, "watch", rest @ ..] => (&segments[..2], rest),
        ["apis", _, _, "watch", rest @ ..] => (&segments[..3], rest),
        _ => return None,
    };
    let (collection, name) = match rest {
        [_] | ["namespaces", _, _] => (rest, None),
        [_, name] => (&rest[..1], Some(*name)),
        ["namespaces", _, _, name] => (&rest[..3], Some(*name)),
        _ => return None,
    };
    Some((format!("/{}/{}", root.join("/"), collection.join("/")), name))
}

fn resource(group: &str, version: &str, rest: &[&str], custom: &CustomKinds) -> Route {
    let (namespace, rest) = match rest {
        ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", rest),
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        _ => ("", rest),
    };
    let (plural, name, subresource) = match rest {
        [plural] => (*plural, None, None),
        [plural, name] => (*plural, Some((*name).to_owned()), None),
        [plural, name, "proxy", ..] => (*plural, Some((*name).to_owned()), Some(Subresource::Proxy)),
        [plural, name, subresource] => match Subresource::find(subresource) {
            Some(subresource) => (*plural, Some((*name).to_owned()), Some(subresource)),
            None => return Route::Unknown,
        },
        _ => return Route::Unknown,
    };
    let kind = kinds::find(group, version, plural).or_else(|| custom.find(group, version, plural));
    let Some(kind) = kind else {
        return Route::Unknown;
    };
    let misplaced =
        !kind.namespaced && !namespace.is_empty() || kind.namespaced && namespace.is_empty() && name.is_some();
    if misplaced || subresource.is_some_and(|subresource| !kind.has(subresource)) {
        return Route::Unknown;
    }
    Route::Resource(Target {
        kind,
        namespace: namespace.to_owned(),
        name,
        subresource,
    })
}

/// Whether a path has this verb. Over all namespaces objects are read alone: nothing says where a new one should be,
/// and nobody deletes a kind's objects everywhere by leaving a part of the path out.
pub fn offers(target: &Target, verb: &str) -> bool {
    let is_everywhere = target.kind.namespaced && target.namespace.is_empty();
    match target.subresource {
        Some(below) => below.verbs().contains(&verb),
        None => target.kind.offers(verb) && (!is_everywhere || matches!(verb, "list" | "watch")),
    }
}

/// The verb by which authorization, audit and metrics know a request.
pub fn verb(method: &str, target: &Target, watch: bool) -> Option<&'static str> {
    Some(match (method, target.name.is_some()) {
        ("GET" | "HEAD", false) if watch => "watch",
        ("GET" | "HEAD", false) => "list",
        ("GET" | "HEAD", true) => "get",
        ("POST", _) => "create",
        ("PUT", true) => "update",
        ("PATCH", true) => "patch",
        ("DELETE", true) => "delete",
        ("DELETE", false) => "deletecollection",
        _ => return None,
    })
}

/// Whether this path is read and written as the whole object, of which it changes a part.
pub(crate) fn reads_object(below: Option<Subresource>) -> bool {
    use Subresource::{Approval, EphemeralContainers, Resize, Status};
    matches!(below, None | Some(Status | Approval | EphemeralContainers | Resize))
}

/// The verb of a request, as authorization, audit and fairness know it.
pub fn verb_of(request: &ApiRequest, route: &Route) -> &'static str {
    match route {
        Route::Resource(target) => {
            let watches = request.flag("watch");
            // A method without a verb is refused by whoever serves.
            verb(&request.method, target, watches).unwrap_or_default()
        }
        _ => match request.method.as_str() {
            "GET" | "HEAD" => "get",
            "POST" => "post",
            "PUT" => "put",
            "PATCH" => "patch",
            "DELETE" => "delete",
            "OPTIONS" => "options",
            _ => "",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(path: &str) -> Route {
        super::route(path, &CustomKinds::default())
    }

    fn target(path: &str) -> (String, String, Option<String>, Option<Subresource>) {
        match route(path) {
            Route::Resource(target) => (
                target.kind.kind.to_owned(),
                target.namespace,
                target.name,
                target.subresource,
            ),
            other => panic!("{path} is {other:?}"),
        }
    }

    #[test]
    fn paths_name_collections_objects_and_subresources() {
        let some = |name: &str| Some(name.to_owned());
        let cases = [
            ("/api/v1/pods", ("Pod", "", None, None)),
            ("/api/v1/namespaces/d/pods", ("Pod", "d", None, None)),
            ("/api/v1/namespaces/d/pods/web", ("Pod", "d", some("web"), None)),
            (
                "/api/v1/namespaces/d/pods/web/log",
                ("Pod", "d", some("web"), Some(Subresource::Log)),
            ),
            ("/api/v1/namespaces", ("Namespace", "", None, None)),
            ("/api/v1/namespaces/d", ("Namespace", "", some("d"), None)),
            (
                "/api/v1/namespaces/d/finalize",
                ("Namespace", "", some("d"), Some(Subresource::Finalize)),
            ),
            (
                "/api/v1/nodes/n1/status",
                ("Node", "", some("n1"), Some(Subresource::Status)),
            ),
            (
                "/apis/apps/v1/namespaces/d/deployments/w/scale",
                ("Deployment", "d", some("w"), Some(Subresource::Scale)),
            ),
        ];
        for (path, (kind, namespace, name, subresource)) in cases {
            assert_eq!(
                target(path),
                (kind.to_owned(), namespace.to_owned(), name, subresource),
                "{path}"
            );
        }
    }

    #[test]
    fn older_paths_of_watches_name_the_collection_and_perhaps_an_object() {
        let cases = [
            ("/api/v1/watch/pods", Some(("/api/v1/pods", None))),
            ("/api/v1/watch/nodes/n1", Some(("/api/v1/nodes", Some("n1")))),
            ("/api/v1/watch/namespaces/d", Some(("/api/v1/namespaces", Some("d")))),
            (
                "/apis/apps/v1/watch/namespaces/d/deployments",
                Some(("/apis/apps/v1/namespaces/d/deployments", None)),
            ),
            (
                "/api/v1/watch/namespaces/d/pods/web",
                Some(("/api/v1/namespaces/d/pods", Some("web"))),
            ),
            ("/api/v1/watch", None),
            ("/api/v1/namespaces/watch/pods", None),
        ];
        for (path, expected) in cases {
            let expected = expected.map(|(path, name)| (path.to_owned(), name));
            assert_eq!(legacy_watch(path), expected, "{path}");
        }
    }

    #[test]
    fn misplaced_paths_lead_nowhere() {
        for path in [
            "/api/v1/pods/web",
            "/api/v1/namespaces/d/nodes/n1",
            "/api/v1/things",
            "/api/v1/nodes/n1/log",
            "/x",
        ] {
            assert_eq!(route(path), Route::Unknown, "{path}");
        }
    }

    #[test]
    fn verbs_follow_method_and_target() {
        let Route::Resource(pods) = route("/api/v1/pods") else {
            panic!()
        };
        let Route::Resource(pod) = route("/api/v1/namespaces/d/pods/web") else {
            panic!()
        };
        assert_eq!(verb("GET", &pods, true), Some("watch"));
        assert_eq!(verb("DELETE", &pods, false), Some("deletecollection"));
        assert_eq!(verb("GET", &pod, false), Some("get"));
        assert_eq!(verb("PUT", &pods, false), None);
    }
}
