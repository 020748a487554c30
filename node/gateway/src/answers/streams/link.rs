//! What carries the frames of SPDY: the messages of a WebSocket, as kubectl tunnels them, or the connection itself, as Go's
//! programs have it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use actix_ws::{AggregatedMessage, AggregatedMessageStream};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::LocalBoxStream;
use tokio::sync::mpsc;

use super::actor::{Client, Gone};
use super::upgrade::PARTS_WAITING_MAX;
use crate::request::session::SessionCounters;

/// A connection that speaks SPDY.
pub(super) struct Link {
    /// The client's bytes. Its end is the client's.
    pub incoming: LocalBoxStream<'static, Bytes>,
    /// The way back.
    pub outgoing: Outgoing,
}

/// The way to the client.
#[derive(Clone)]
pub(super) enum Outgoing {
    /// In binary messages.
    Messages(Client),
    /// As they are.
    Bytes(mpsc::Sender<Bytes>, Arc<SessionCounters>),
}

impl Outgoing {
    /// Sends bytes. Waits for room.
    pub(super) async fn send(&mut self, bytes: Bytes) -> Result<(), Gone> {
        match self {
            Outgoing::Messages(client) => client.send(bytes, false).await,
            Outgoing::Bytes(sender, counters) => {
                let size = bytes.len() as u64;
                sender.send(bytes).await.map_err(|_| Gone)?;
                counters.sent_bytes.fetch_add(size, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Pings as long as the client is there. On the connection itself its closing is known from the socket.
    pub(super) async fn ping(&mut self) {
        match self {
            Outgoing::Messages(client) => client.ping().await,
            Outgoing::Bytes(..) => std::future::pending().await,
        }
    }
}

impl Link {
    /// Through a WebSocket, whose pings are answered.
    pub(super) fn through(client: Client, messages: AggregatedMessageStream) -> Link {
        let taken = futures::stream::unfold((messages, client.clone()), |(mut messages, mut client)| async move {
            loop {
                match messages.next().await?.ok()? {
                    AggregatedMessage::Binary(bytes) => return Some((bytes, (messages, client))),
                    AggregatedMessage::Ping(bytes) => client.socket.pong(&bytes).await.ok()?,
                    AggregatedMessage::Text(_) | AggregatedMessage::Pong(_) => {}
                    AggregatedMessage::Close(_) => return None,
                }
            }
        });
        Link {
            incoming: taken.boxed_local(),
            outgoing: Outgoing::Messages(client),
        }
    }

    /// On the connection itself, which the answer turns over. `protocol` is what is spoken over SPDY.
    pub(super) fn upgrade(
        payload: web::Payload,
        protocol: &str,
        counters: Arc<SessionCounters>,
    ) -> (HttpResponse, Link) {
        let (sender, receiver) = mpsc::channel::<Bytes>(PARTS_WAITING_MAX);
        let parts = futures::stream::unfold(receiver, |mut receiver| async move {
            let part = receiver.recv().await?;
            Some((Ok::<_, actix_web::Error>(part), receiver))
        });
        let mut response = HttpResponse::build(StatusCode::SWITCHING_PROTOCOLS);
        response.upgrade("SPDY/3.1");
        if !protocol.is_empty() {
            response.insert_header((super::upgrade::STREAM_PROTOCOL, protocol));
        }
        let taken = payload.take_while(|part| futures::future::ready(part.is_ok()));
        let link = Link {
            incoming: taken.filter_map(|part| futures::future::ready(part.ok())).boxed_local(),
            outgoing: Outgoing::Bytes(sender, counters),
        };
        (response.streaming(parts), link)
    }
}
