//! How many requests were answered, how and how fast: the metrics of an API server that dashboards and alerts are made
//! of (`apiserver_request_total` and its kin), with Kubernetes' labels. Every label has few values: a client cannot
//! make more of them.

use std::collections::HashMap;
use std::fmt::Write;
use std::time::Duration;

use parking_lot::Mutex;

use crate::request::ApiRequest;
use crate::request::path::{Route, Target};

/// Upper bounds of the buckets, in milliseconds (`apiserver_request_duration_seconds`).
const BUCKETS_MS: [u64; 23] = [
    5, 25, 50, 100, 200, 400, 600, 800, 1000, 1250, 1500, 2000, 3000, 4000, 5000, 6000, 8000, 10_000, 15_000, 20_000,
    30_000, 45_000, 60_000,
];

/// What a request was about. All names are those of rows, which live for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct About {
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    verb: &'static str,
    scope: &'static str,
    dry_run: bool,
}

#[derive(Debug, Default)]
struct Series {
    /// Answers by status code.
    codes: Vec<(u16, u64)>,
    /// Answers that took no longer than each bound, and more than the one before.
    buckets: [u64; BUCKETS_MS.len()],
    total: Duration,
}

/// The counts of a node.
#[derive(Debug, Default)]
pub struct Counts(Mutex<HashMap<About, Series>>);

impl Counts {
    /// Notes an answer. `took` is the time until it was ready, however long it is sent.
    pub fn note(&self, about: About, code: u16, took: Duration) {
        let mut all = self.0.lock();
        let series = all.entry(about).or_default();
        match series.codes.iter_mut().find(|(known, _)| *known == code) {
            Some((_, count)) => *count += 1,
            None => series.codes.push((code, 1)),
        }
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        if let Some(index) = BUCKETS_MS.iter().position(|bound| ms <= *bound) {
            series.buckets[index] += 1;
        }
        series.total += took;
    }

    /// In Prometheus' format.
    pub fn metrics(&self) -> String {
        let all = self.0.lock();
        let mut sorted: Vec<(&About, &Series)> = all.iter().collect();
        sorted.sort_by_key(|(about, _)| **about);
        let (mut text, total, duration) = (
            String::new(),
            "apiserver_request_total",
            "apiserver_request_duration_seconds",
        );
        let _ = writeln!(
            text,
            "# HELP {total} Requests that were answered.\n# TYPE {total} counter"
        );
        for (about, series) in &sorted {
            let labels = about.labels();
            for (code, count) in &series.codes {
                let _ = writeln!(text, "{total}{{{labels},code=\"{code}\"}} {count}");
            }
        }
        let _ = writeln!(
            text,
            "# HELP {duration} The time until an answer was ready.\n# TYPE {duration} histogram"
        );
        for (about, series) in sorted.iter().filter(|(about, _)| about.verb != "WATCH") {
            let labels = about.labels();
            let count: u64 = series.codes.iter().map(|(_, count)| count).sum();
            let mut below = 0;
            for (bound, more) in BUCKETS_MS.iter().zip(series.buckets) {
                below += more;
                let bound = *bound as f64 / 1000.0;
                let _ = writeln!(text, "{duration}_bucket{{{labels},le=\"{bound}\"}} {below}");
            }
            let _ = writeln!(text, "{duration}_bucket{{{labels},le=\"+Inf\"}} {count}");
            let _ = writeln!(text, "{duration}_sum{{{labels}}} {}", series.total.as_secs_f64());
            let _ = writeln!(text, "{duration}_count{{{labels}}} {count}");
        }
        text
    }
}

impl About {
    fn labels(&self) -> String {
        let dry_run = if self.dry_run { "All" } else { "" };
        format!(
            "component=\"apiserver\",dry_run=\"{dry_run}\",group=\"{}\",resource=\"{}\",scope=\"{}\",subresource=\"{}\",\
             verb=\"{}\",version=\"{}\"",
            self.group, self.resource, self.scope, self.subresource, self.verb, self.version
        )
    }
}

/// What a request is about.
pub fn about(request: &ApiRequest, route: &Route) -> About {
    let Route::Resource(target) = route else {
        return About {
            group: "",
            version: "",
            resource: "",
            subresource: "",
            verb: verb(request, None),
            scope: "",
            dry_run: false,
        };
    };
    About {
        group: target.kind.group,
        version: target.kind.version,
        resource: target.kind.plural,
        subresource: target.subresource.map_or("", |below| below.name()),
        verb: verb(request, Some(target)),
        scope: match (&target.name, target.namespace.is_empty()) {
            (Some(_), _) => "resource",
            (None, false) => "namespace",
            (None, true) => "cluster",
        },
        dry_run: request.parameter("dryRun") == "All",
    }
}

/// The verb as metrics have it (`CanonicalVerb`).
fn verb(request: &ApiRequest, target: Option<&Target>) -> &'static str {
    let is_collection = target.is_some_and(|target| target.name.is_none());
    match request.method.as_str() {
        "GET" if is_collection && request.flag("watch") => "WATCH",
        "GET" if is_collection => "LIST",
        "GET" => "GET",
        "HEAD" => "HEAD",
        "POST" => "POST",
        "PUT" => "PUT",
        "PATCH" if request.content_type.starts_with("application/apply-patch") => "APPLY",
        "PATCH" => "PATCH",
        "DELETE" if is_collection => "DELETECOLLECTION",
        "DELETE" => "DELETE",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::custom::CustomKinds;

    #[test]
    fn answers_are_counted_by_what_they_were_about() {
        let counts = Counts::default();
        let note = |method: &str, path: &str, code, ms| {
            let request = ApiRequest {
                method: method.into(),
                ..ApiRequest::default()
            };
            let route = crate::request::path::route(path, &CustomKinds::default());
            counts.note(about(&request, &route), code, Duration::from_millis(ms));
        };
        note("GET", "/api/v1/namespaces/d/pods/a", 200, 3);
        note("GET", "/api/v1/namespaces/d/pods/b", 200, 30);
        note("GET", "/api/v1/namespaces/d/pods/c", 404, 90_000);
        note("POST", "/apis/apps/v1/namespaces/d/deployments", 201, 1);
        let text = counts.metrics();
        let pods = "component=\"apiserver\",dry_run=\"\",group=\"\",resource=\"pods\",scope=\"resource\",subresource=\"\",\
                    verb=\"GET\",version=\"v1\"";
        for line in [
            format!("apiserver_request_total{{{pods},code=\"200\"}} 2"),
            format!("apiserver_request_total{{{pods},code=\"404\"}} 1"),
            format!("apiserver_request_duration_seconds_bucket{{{pods},le=\"0.005\"}} 1"),
            format!("apiserver_request_duration_seconds_bucket{{{pods},le=\"0.05\"}} 2"),
            format!("apiserver_request_duration_seconds_bucket{{{pods},le=\"60\"}} 2"),
            format!("apiserver_request_duration_seconds_bucket{{{pods},le=\"+Inf\"}} 3"),
            format!("apiserver_request_duration_seconds_sum{{{pods}}} 90.033"),
        ] {
            assert!(text.lines().any(|known| known == line), "{line} is not in\n{text}");
        }
        assert!(text.contains("group=\"apps\",resource=\"deployments\",scope=\"namespace\""));
    }
}
