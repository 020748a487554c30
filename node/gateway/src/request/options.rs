//! The options that a request's query holds, checked as Kubernetes checks them: what does not fit together is refused
//! with the field's name, before anything is read or written. Pure.

use api::cause::{Causes, Path};
use api::status::Status;

use crate::request::ApiRequest;

/// The longest name of a field manager (`FieldManagerMaxLength`).
const MANAGER_BYTES_MAX: usize = 128;

const NOT_OLDER: &str = "NotOlderThan";
const EXACT: &str = "Exact";
const MATCH: &str = "resourceVersionMatch";

/// Refuses a list whose options contradict each other (`ValidateListOptions`).
pub fn check_list(request: &ApiRequest) -> Result<(), Status> {
    let mut causes = Causes::default();
    let root = Path::Root;
    let how = request.parameter(MATCH);
    if !how.is_empty() {
        let at = root.field(MATCH);
        let version = request.parameter("resourceVersion");
        if version.is_empty() {
            causes.forbidden(at, format!("{MATCH} is forbidden unless resourceVersion is provided"));
        }
        if !request.parameter("continue").is_empty() {
            causes.forbidden(at, format!("{MATCH} is forbidden when continue is provided"));
        }
        if !matches!(how, EXACT | NOT_OLDER) {
            causes.not_supported(at, how, &[EXACT, NOT_OLDER, ""]);
        }
        if (how, version) == (EXACT, "0") {
            causes.forbidden(at, format!("{MATCH} \"exact\" is forbidden for resourceVersion \"0\""));
        }
    }
    if request.query.contains_key("sendInitialEvents") {
        causes.forbidden(
            root.field("sendInitialEvents"),
            "sendInitialEvents is forbidden for list",
        );
    }
    refused("ListOptions", causes)
}

/// The same for a watch (`validateWatchOptions`).
pub fn check_watch(request: &ApiRequest) -> Result<(), Status> {
    let mut causes = Causes::default();
    let root = Path::Root;
    let at = root.field(MATCH);
    let how = request.parameter(MATCH);
    let asks_for_state = request.query.contains_key("sendInitialEvents");
    if asks_for_state && how != NOT_OLDER {
        causes.forbidden(at, format!("sendInitialEvents requires setting {MATCH} to {NOT_OLDER}"));
    }
    if !how.is_empty() {
        if !asks_for_state {
            causes.forbidden(
                at,
                format!("{MATCH} is forbidden for watch unless sendInitialEvents is provided"),
            );
        }
        if how != NOT_OLDER {
            causes.not_supported(at, how, &[NOT_OLDER]);
        }
        if !request.parameter("continue").is_empty() {
            causes.forbidden(at, format!("{MATCH} is forbidden when continue is provided"));
        }
    }
    refused("ListOptions", causes)
}

/// Refuses a write whose options do not exist (`ValidateCreateOptions` and its kin).
pub fn check_write(request: &ApiRequest) -> Result<(), Status> {
    let mut causes = Causes::default();
    let root = Path::Root;
    let kind = match request.method.as_str() {
        "POST" => "CreateOptions",
        "PUT" => "UpdateOptions",
        "PATCH" => "PatchOptions",
        _ => "DeleteOptions",
    };
    let manager = request.parameter("fieldManager");
    let is_apply = request.content_type.starts_with("application/apply-patch");
    if kind == "PatchOptions" {
        if is_apply && manager.is_empty() {
            causes.required(root.field("fieldManager"), "is required for apply patch");
        }
        if !is_apply && request.query.contains_key("force") {
            causes.forbidden(root.field("force"), "may not be specified for non-apply patch");
        }
    }
    if kind != "DeleteOptions" {
        check_manager(manager, root.field("fieldManager"), &mut causes);
        let validation = request.parameter("fieldValidation");
        let known = ["", "Ignore", "Strict", "Warn"];
        if !known.contains(&validation) {
            causes.not_supported(root.field("fieldValidation"), validation, &known);
        }
    }
    let dry_run = request.parameter("dryRun");
    if !matches!(dry_run, "" | "All") {
        causes.not_supported(root.field("dryRun"), dry_run, &["All"]);
    }
    refused(kind, causes)
}

fn check_manager(manager: &str, at: Path<'_>, causes: &mut Causes) {
    if manager.len() > MANAGER_BYTES_MAX {
        causes.too_long(at, MANAGER_BYTES_MAX);
    }
    for (position, character) in manager.char_indices().filter(|(_, character)| character.is_control()) {
        let code = u32::from(character);
        causes.invalid(
            at,
            manager,
            format!("invalid character U+{code:04X} (at position {position})"),
        );
    }
}

fn refused(kind: &str, causes: Causes) -> Result<(), Status> {
    match causes.is_empty() {
        true => Ok(()),
        false => Err(Status::invalid_of("meta.k8s.io", kind, "", causes.0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, content_type: &str, query: &str) -> ApiRequest {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        ApiRequest {
            method: method.into(),
            content_type: content_type.into(),
            query: pairs.map(|(name, value)| (name.into(), value.into())).collect(),
            ..ApiRequest::default()
        }
    }

    fn says(answer: Result<(), Status>, expected: &str, about: &str) {
        match (answer, expected) {
            (Ok(()), "") => {}
            (Err(status), _) if status.code == 422 && status.message == expected => {}
            (other, _) => panic!("{about}: {other:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn options_of_writes_are_refused_in_kubernetes_words() {
        let long = format!("fieldManager={}", "x".repeat(129));
        let merge = "application/merge-patch+json";
        let apply = "application/apply-patch+yaml";
        let cases = [
            ("POST", "", "dryRun=All&fieldValidation=Strict&fieldManager=m", ""),
            (
                "POST",
                "",
                "dryRun=Some",
                r#"CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: "Some": supported values: "All""#,
            ),
            (
                "PUT",
                "",
                "fieldValidation=strict",
                r#"UpdateOptions.meta.k8s.io "" is invalid: fieldValidation: Unsupported value: "strict": supported values: "", "Ignore", "Strict", "Warn""#,
            ),
            (
                "POST",
                "",
                &long,
                r#"CreateOptions.meta.k8s.io "" is invalid: fieldManager: Too long: may not be more than 128 bytes"#,
            ),
            (
                "PATCH",
                merge,
                "force=true",
                r#"PatchOptions.meta.k8s.io "" is invalid: force: Forbidden: may not be specified for non-apply patch"#,
            ),
            ("PATCH", apply, "force=true&fieldManager=m", ""),
            (
                "PATCH",
                apply,
                "force=true",
                r#"PatchOptions.meta.k8s.io "" is invalid: fieldManager: Required value: is required for apply patch"#,
            ),
            ("DELETE", "", "fieldValidation=whatever", ""),
        ];
        for (method, content_type, query, expected) in cases {
            says(check_write(&request(method, content_type, query)), expected, query);
        }
    }

    #[test]
    fn options_of_reads_that_contradict_each_other_are_refused() {
        let prefix = r#"ListOptions.meta.k8s.io "" is invalid: "#;
        let lists = [
            ("resourceVersion=5&resourceVersionMatch=Exact", ""),
            (
                "resourceVersionMatch=Exact",
                "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden unless resourceVersion is provided",
            ),
            (
                "resourceVersionMatch=Exact&resourceVersion=0",
                r#"resourceVersionMatch: Forbidden: resourceVersionMatch "exact" is forbidden for resourceVersion "0""#,
            ),
            (
                "sendInitialEvents=true",
                "sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list",
            ),
        ];
        let watches = [
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan", ""),
            (
                "sendInitialEvents=true",
                "resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ),
            (
                "resourceVersionMatch=NotOlderThan",
                "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ),
        ];
        let expected = |text: &str| {
            if text.is_empty() {
                String::new()
            } else {
                format!("{prefix}{text}")
            }
        };
        for (query, text) in lists {
            says(check_list(&request("GET", "", query)), &expected(text), query);
        }
        for (query, text) in watches {
            says(check_watch(&request("GET", "", query)), &expected(text), query);
        }
    }
}
