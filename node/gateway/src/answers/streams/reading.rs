//! An answer that comes as it happens, as the messages of a WebSocket: the events of a watch as texts, the parts of a
//! log as bytes. Browsers, and client libraries of old, read a body only when it is whole. The edge calls it when the
//! API has answered.

use std::sync::Arc;

use actix_web::http::header::SEC_WEBSOCKET_PROTOCOL;
use actix_web::{HttpRequest, HttpResponse, web};
use actix_ws::Message;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};

use access::token::bearer::of_protocols;
use api::status::Status;

use super::actor::{Client, Gone, StreamSession};
use crate::request::session::{Connection, SessionCounters};
use crate::request::{BodyStream, ResponseBody};

/// How the parts of an answer become messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    /// As they are, as texts.
    Text,
    /// As they are, as bytes.
    Binary,
    /// In base64, as texts.
    Base64,
}

/// The protocols in which a log is read (`NewDefaultReaderProtocols`). A client that offers none gets bytes.
const LOG_PROTOCOLS: [(&str, Framing); 2] = [
    ("binary.k8s.io", Framing::Binary),
    ("base64.binary.k8s.io", Framing::Base64),
];

/// Which protocol is spoken, and how. `None` when the client offers only such that are not known.
fn framing(offered: &[String], is_watch: bool) -> Option<(Option<String>, Framing)> {
    if is_watch {
        // There is one form: whatever the client calls it is right.
        return Some((offered.first().cloned(), Framing::Text));
    }
    if offered.is_empty() {
        return Some((None, Framing::Binary));
    }
    let known = |name: &String| LOG_PROTOCOLS.iter().find(|(known, _)| known == name);
    let (name, framing) = offered.iter().find_map(known)?;
    Some((Some((*name).to_owned()), *framing))
}

/// Upgrades the connection and sends the answer over it.
///
/// # Errors
///
/// The client offers no protocol that is known, or asks for something else than a WebSocket.
pub fn read(
    http: &HttpRequest,
    payload: web::Payload,
    answer: ResponseBody,
    (connection, counters): (Connection, Arc<SessionCounters>),
) -> Result<HttpResponse, Status> {
    let is_watch = matches!(answer, ResponseBody::Watch(_));
    let parts: BodyStream = match answer {
        ResponseBody::Watch(parts) | ResponseBody::Stream(parts) => parts,
        ResponseBody::Full(whole) => Box::pin(stream::iter([whole])),
        ResponseBody::Parts { .. } => return Err(Status::internal("a list is no stream")),
    };
    let offered = offered(http);
    let (name, framing) = framing(&offered, is_watch).ok_or_else(|| {
        Status::bad_request(format!(
            "unable to upgrade: none of the protocols {offered:?} is known here"
        ))
    })?;
    let names: Vec<&str> = name.as_deref().into_iter().collect();
    let (response, socket, mut messages) = actix_ws::handle_with_protocols(http, payload, &names)
        .map_err(|error| Status::bad_request(format!("unable to upgrade: {error}")))?;
    let client = Client {
        socket,
        counters: Arc::clone(&counters),
    };
    let work = async move {
        let (mut sender, mut pinger) = (client.clone(), client.clone());
        // What the client says is nothing but that it is there.
        let gone = async {
            while let Some(Ok(message)) = messages.next().await {
                if matches!(message, Message::Close(_)) {
                    return;
                }
            }
        };
        tokio::select! {
            _ = send(&mut sender, framing, parts) => {}
            () = gone => {}
            () = pinger.ping() => {}
        }
        // It may have closed by itself.
        let _ = client.socket.close(None).await;
    };
    StreamSession::start(work.boxed_local(), connection, counters);
    Ok(response)
}

async fn send(client: &mut Client, framing: Framing, mut parts: BodyStream) -> Result<(), Gone> {
    while let Some(part) = parts.next().await {
        let message = match framing {
            Framing::Text | Framing::Binary => part,
            Framing::Base64 => Bytes::from(STANDARD.encode(&part)),
        };
        client.send(message, framing != Framing::Binary).await?;
    }
    Ok(())
}

/// The protocols that a client offers, without the one that is its token.
fn offered(http: &HttpRequest) -> Vec<String> {
    let values = http.headers().get_all(SEC_WEBSOCKET_PROTOCOL);
    let texts: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
    let all = texts.join(",");
    match of_protocols(&all) {
        Some((_, others)) => others,
        None => all
            .split(',')
            .map(|name| name.trim().to_owned())
            .filter(|name| !name.is_empty())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_read_as_the_client_offers_and_a_watch_as_text() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<String>>();
        let base64 = names(&["v9.unknown", "base64.binary.k8s.io", "binary.k8s.io"]);
        let chosen = Some("base64.binary.k8s.io".to_owned());
        assert_eq!(framing(&base64, false), Some((chosen, Framing::Base64)));
        assert_eq!(framing(&[], false), Some((None, Framing::Binary)));
        assert_eq!(framing(&names(&["v9.unknown"]), false), None);
        let any = Some("json".to_owned());
        assert_eq!(framing(&names(&["json"]), true), Some((any, Framing::Text)));
        assert_eq!(framing(&[], true), Some((None, Framing::Text)));
    }
}
