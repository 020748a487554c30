//! Links in what a proxied server answers. Those that lead to the server itself are put below the proxy's path, where its
//! clients find it, as kube-apiserver does (`k8s.io/apimachinery/pkg/util/proxy`). Pure.

use super::plan::Destination;

/// What links are judged by.
#[derive(Clone, Debug)]
pub struct Links {
    /// The proxy's path: `/api/v1/namespaces/default/pods/web/proxy`.
    below: String,
    /// The server's own names: its address, with and without the port.
    own: Vec<String>,
    /// The host at which the client asks this API.
    asked: String,
}

impl Links {
    /// The links of a server that is reached at one of `destinations`.
    pub fn new(below: &str, destinations: &[Destination], asked: &str) -> Links {
        let names = |destination: &Destination| {
            let address = destination.address;
            [address.to_string(), address.ip().to_string()]
        };
        Links {
            below: below.to_owned(),
            own: destinations.iter().flat_map(names).collect(),
            asked: asked.to_owned(),
        }
    }

    /// The link as the client must have it; `None` for one that stays: to another server, relative, or below the proxy already.
    pub fn moved(&self, link: &str) -> Option<String> {
        let (origin, host, path) = split(link);
        let is_own = self.own.iter().any(|own| own == host);
        let is_asked = !host.is_empty() && host == self.asked;
        if !host.is_empty() && !is_own && !is_asked {
            return None;
        }
        let is_absolute = path.starts_with('/') || (!host.is_empty() && !path.starts_with('\\'));
        if !is_absolute {
            return None;
        }
        let kept = if is_asked { origin } else { "" };
        let below = if self.is_below(path) { "" } else { self.below.as_str() };
        let moved = format!("{kept}{below}{path}");
        (moved != link).then_some(moved)
    }

    fn is_below(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.below.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']))
    }
}

/// What stands before the path, the host in it, and the rest: `http://a:1`, `a:1`, `/b?c`.
fn split(link: &str) -> (&str, &str, &str) {
    let is_scheme = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let rest = match link.strip_prefix("//") {
        Some(rest) => rest,
        None => match link.split_once("://") {
            Some((scheme, rest)) if is_scheme(scheme) => rest,
            _ => return ("", "", link),
        },
    };
    let host = &rest[..rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len())];
    let (origin, path) = link.split_at(link.len() - rest.len() + host.len());
    (origin, host, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_the_server_itself_stay_below_the_proxy() {
        let own = [Destination {
            kubelet: None,
            address: "10.244.0.5:80".parse().unwrap(),
            pod: None,
        }];
        let links = Links::new("/p/proxy", &own, "localhost:8001");
        let cases = [
            ("/login", Some("/p/proxy/login")),
            ("/", Some("/p/proxy/")),
            ("/a/?b=/c#d", Some("/p/proxy/a/?b=/c#d")),
            ("http://10.244.0.5:80/x?y", Some("/p/proxy/x?y")),
            ("//10.244.0.5/x", Some("/p/proxy/x")),
            ("https://10.244.0.5", Some("/p/proxy")),
            ("http://localhost:8001/x", Some("http://localhost:8001/p/proxy/x")),
            ("/p/proxy/x", None),
            ("http://localhost:8001/p/proxy/x", None),
            ("/p/proxyless", Some("/p/proxy/p/proxyless")),
            ("http://example.com/x", None),
            ("//example.com/x", None),
            ("http://10.244.0.5:80@example.com/x", None),
            ("next", None),
            ("?page=2", None),
            ("#top", None),
            ("", None),
            ("mailto:a@b.example", None),
            ("data:text/html,/x", None),
            ("javascript:go('://')", None),
        ];
        for (link, expected) in cases {
            assert_eq!(links.moved(link).as_deref(), expected, "{link}");
        }
    }
}
