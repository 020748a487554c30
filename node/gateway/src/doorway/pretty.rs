//! JSON with lines and indents, for people: the query's `pretty`, and those who ask with a browser, curl or wget. Pure;
//! it goes over the bytes once and changes nothing but the space between them, so that a list which is sent while it is
//! read stays one.

use bytes::Bytes;
use futures::{StreamExt, stream};

use crate::request::{ApiRequest, ApiResponse, JSON, ResponseBody};

/// Whether a person is to read the answer (`isPrettyPrint`).
pub fn is_wanted(request: &ApiRequest) -> bool {
    match request.parameter("pretty") {
        "" => ["curl", "Wget", "Mozilla/5.0"]
            .iter()
            .any(|agent| request.user_agent.starts_with(agent)),
        _ => request.flag("pretty"),
    }
}

/// An answer in JSON with lines and indents. Other answers, and the events of a watch, which are one a line, stay as
/// they are.
pub fn indented(response: ApiResponse) -> ApiResponse {
    if !response.content_type.starts_with(JSON) {
        return response;
    }
    let mut indenter = Indenter::default();
    let body = match response.body {
        ResponseBody::Full(whole) => ResponseBody::Full(indenter.indent(&whole)),
        ResponseBody::Parts { parts, read } => ResponseBody::Parts {
            parts: Box::pin(stream::unfold(
                (parts, indenter),
                |(mut parts, mut indenter)| async move {
                    let part = parts.next().await?;
                    Some((part.map(|part| indenter.indent(&part)), (parts, indenter)))
                },
            )),
            read,
        },
        body => body,
    };
    ApiResponse { body, ..response }
}

/// Where in a document the bytes so far have led.
#[derive(Debug, Default)]
struct Indenter {
    depth: usize,
    in_text: bool,
    /// The next byte of a text is escaped.
    escaped: bool,
    /// An object or a list has just begun: an empty one stays on its line.
    begun: bool,
}

impl Indenter {
    fn indent(&mut self, part: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(part.len() + part.len() / 2);
        for &byte in part {
            if self.in_text {
                out.push(byte);
                self.in_text = self.escaped || byte != b'"';
                self.escaped = !self.escaped && byte == b'\\';
                continue;
            }
            match byte {
                b' ' | b'\t' | b'\n' | b'\r' => continue,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if !std::mem::take(&mut self.begun) {
                        self.new_line(&mut out);
                    }
                }
                _ if std::mem::take(&mut self.begun) => self.new_line(&mut out),
                _ => {}
            }
            out.push(byte);
            match byte {
                b'"' => self.in_text = true,
                b'{' | b'[' => {
                    self.depth += 1;
                    self.begun = true;
                }
                b',' => self.new_line(&mut out),
                b':' => out.push(b' '),
                _ => {}
            }
        }
        Bytes::from(out)
    }

    fn new_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 2 * self.depth, b' ');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[\\\\\"{}\\[\\]:, \\n\\PC]{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::btree_map("[a-z\\\\\"]{0,3}", inner, 0..4).prop_map(|map| json!(map)),
            ]
        })
    }

    proptest! {
        #[test]
        fn it_is_what_serde_writes_wherever_the_parts_end(value in any_json(), cut in 0_usize..200) {
            let text = value.to_string();
            let cut = cut.min(text.len());
            let mut indenter = Indenter::default();
            let (first, second) = text.as_bytes().split_at(cut);
            let indented = [indenter.indent(first), indenter.indent(second)].concat();
            prop_assert_eq!(String::from_utf8(indented).unwrap(), serde_json::to_string_pretty(&value).unwrap());
        }
    }

    #[test]
    fn people_are_known_by_their_programs() {
        let asks = |agent: &str, pretty: &str| {
            let mut request = ApiRequest {
                user_agent: agent.into(),
                ..ApiRequest::default()
            };
            request.query.insert("pretty".into(), pretty.into());
            is_wanted(&request)
        };
        assert!(asks("curl/8.5.0", "") && asks("kubectl/v1.37", "true"));
        assert!(!asks("curl/8.5.0", "false") && !asks("kubectl/v1.37", ""));
    }
}
