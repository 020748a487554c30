//! Exec and attach as Go's programs have it (client-go's `NewSPDYExecutor`): a stream of SPDY for errors, and one for
//! each of the command's streams and for the size of its terminal. The client opens them all, then the command begins.
//! Its end is told on the stream for errors, in the words of `channel`.
//!
//! Source: k8s.io/kubelet pkg/cri/streaming/remotecommand.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use protocol::node::NodeDoor;
use protocol::session::{SessionInput, SessionOutput, StreamChoice};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use api::status::Status;

use super::channel::{self, ChannelMessage, Protocol};
use super::containers::{INPUT_WAITING_MAX, begin};
use super::link::{Link, Outgoing};
use super::plan::{Plan, Work};
use super::spdy::{Decoder, Encoder, Frame, Headers, Reply, ResetReason, header};
use super::upgrade::PARTS_WAITING_MAX;

/// How long a client may take to open its streams, as the kubelet has it.
const OPENING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may take to read the end and to close the connection.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(10);

/// The numbers of the client's streams, by the channels that they stand for.
type Numbers = HashMap<u8, u32>;

/// The whole session.
pub(super) async fn run(link: Link, protocol: Protocol, plan: Plan, doors: Arc<dyn NodeDoor>, runtime: Handle) {
    let streams = match &plan.work {
        Work::Exec(spec) => spec.streams,
        Work::Attach(spec) => spec.streams,
        Work::Ports(_) => return, // `tunnel` has those
    };
    let (replies, from_session) = mpsc::channel::<Reply>(PARTS_WAITING_MAX);
    let (input, from_client) = mpsc::channel::<SessionInput>(INPUT_WAITING_MAX);
    let (opened, is_open) = oneshot::channel();
    let mut incoming = Incoming {
        protocol,
        waited_for: expected(protocol, streams),
        numbers: Numbers::new(),
        opened: Some(opened),
        input: Some(input),
        replies: replies.clone(),
    };
    let session = async move {
        let Ok(Ok(numbers)) = tokio::time::timeout(OPENING_TIMEOUT, is_open).await else {
            tracing::debug!("a client did not open the streams that it asked for");
            return;
        };
        let input = futures::stream::unfold(from_client, |mut from_client| async move {
            from_client.recv().await.map(|item| (item, from_client))
        });
        let work = carry(protocol, plan, doors, input.boxed(), numbers, replies);
        // On the main runtime: what it opens is served there, not by the worker of this one connection.
        if let Err(error) = runtime.spawn(work).await {
            tracing::error!(%error, "a session failed: a bug");
        }
    };
    let session = async {
        session.await;
        tokio::time::sleep(CLOSING_TIMEOUT).await;
    };
    tokio::select! {
        () = session => {}
        () = send(link.outgoing, from_session) => {}
        () = incoming.take_all(link.incoming) => {}
    }
}

/// Sends replies until the client has gone.
async fn send(mut client: Outgoing, mut replies: mpsc::Receiver<Reply>) {
    let mut encoder = Encoder::new();
    while let Some(reply) = replies.recv().await {
        if client.send(encoder.encode(&reply)).await.is_err() {
            return;
        }
    }
}

/// The channels for which the client opens streams.
fn expected(protocol: Protocol, streams: StreamChoice) -> Vec<u8> {
    let wanted = [
        (true, channel::STATUS),
        (streams.stdin, channel::STDIN),
        (streams.stdout, channel::STDOUT),
        (streams.stderr, channel::STDERR),
        (streams.tty && protocol.version >= 3, channel::RESIZE),
    ];
    let wanted = wanted.into_iter().filter(|(is_wanted, _)| *is_wanted);
    wanted.map(|(_, channel)| channel).collect()
}

/// The channel that a stream stands for.
fn channel_of(headers: &Headers) -> Option<u8> {
    Some(match header(headers, "streamtype")? {
        "error" => channel::STATUS,
        "stdin" => channel::STDIN,
        "stdout" => channel::STDOUT,
        "stderr" => channel::STDERR,
        "resize" => channel::RESIZE,
        _ => return None,
    })
}

/// What comes from the client.
struct Incoming {
    protocol: Protocol,
    waited_for: Vec<u8>,
    numbers: Numbers,
    opened: Option<oneshot::Sender<Numbers>>,
    input: Option<mpsc::Sender<SessionInput>>,
    replies: mpsc::Sender<Reply>,
}

impl Incoming {
    /// Takes frames until the client has gone.
    async fn take_all(&mut self, mut bytes: futures::stream::LocalBoxStream<'static, Bytes>) {
        let mut decoder = Decoder::new();
        while let Some(part) = bytes.next().await {
            decoder.push(&part);
            loop {
                match decoder.next_frame() {
                    Ok(None) => break,
                    Ok(Some(frame)) => self.take(frame).await,
                    Err(error) => {
                        tracing::debug!(%error, "a client's session was given up");
                        return;
                    }
                }
            }
        }
    }

    async fn take(&mut self, frame: Frame) {
        match frame {
            Frame::Open { stream, headers, fin } => {
                let reply = match channel_of(&headers) {
                    Some(channel) if self.waited_for.contains(&channel) && !self.numbers.contains_key(&channel) => {
                        self.numbers.insert(channel, stream);
                        Reply::Accept { stream }
                    }
                    _ => Reply::Reset {
                        stream,
                        reason: ResetReason::Protocol,
                    },
                };
                self.reply(reply).await;
                if self.numbers.len() == self.waited_for.len()
                    && let Some(opened) = self.opened.take()
                {
                    let _ = opened.send(self.numbers.clone()); // the session was given up
                }
                if fin {
                    self.end_of(stream).await;
                }
            }
            Frame::Data { stream, bytes, fin } => {
                if let Some(channel) = self.channel(stream)
                    && !bytes.is_empty()
                {
                    let message = ChannelMessage {
                        channel,
                        content: bytes,
                    };
                    self.give(channel::input(self.protocol, message)).await;
                }
                if fin {
                    self.end_of(stream).await;
                }
            }
            Frame::Reset { stream } => self.end_of(stream).await,
            // The client's numbers are odd; an even one answers a ping of this side, which sends none.
            Frame::Ping { id } if id % 2 == 1 => self.reply(Reply::Ping { id }).await,
            Frame::Ping { .. } => {}
        }
    }

    fn channel(&self, stream: u32) -> Option<u8> {
        let mut known = self.numbers.iter();
        known
            .find(|(_, number)| **number == stream)
            .map(|(channel, _)| *channel)
    }

    async fn end_of(&mut self, stream: u32) {
        if self.channel(stream) == Some(channel::STDIN) {
            self.give(Some(SessionInput::StdinClosed)).await;
        }
    }

    /// A command that reads no more, or has ended, is no reason to stop listening.
    async fn give(&mut self, item: Option<SessionInput>) {
        if let (Some(input), Some(item)) = (&self.input, item)
            && input.send(item).await.is_err()
        {
            self.input = None;
        }
    }

    async fn reply(&self, reply: Reply) {
        let _ = self.replies.send(reply).await; // the client has gone, and the session with it
    }
}

/// Runs the command, and tells its output and its end. Runs on the main runtime.
async fn carry(
    protocol: Protocol,
    plan: Plan,
    doors: Arc<dyn NodeDoor>,
    input: protocol::session::InputStream,
    numbers: Numbers,
    replies: mpsc::Sender<Reply>,
) {
    let send = |channel: u8, bytes: Bytes, fin: bool| {
        let reply = numbers.get(&channel).map(|stream| Reply::Data {
            stream: *stream,
            bytes,
            fin,
        });
        async {
            match reply {
                Some(reply) => replies.send(reply).await.is_ok(),
                None => true,
            }
        }
    };
    let broke_off = |status: Status| Some(channel::failure_text(protocol, &status));
    let mut end = broke_off(Status::internal(
        "the session ended without an exit: the pod's node has gone, or is stopping",
    ));
    match begin(doors, plan, input).await {
        Ok((mut output, _)) => {
            while let Some(item) = output.next().await {
                let is_there = match item {
                    Ok(SessionOutput::Stdout(bytes)) => send(channel::STDOUT, bytes, false).await,
                    Ok(SessionOutput::Stderr(bytes)) => send(channel::STDERR, bytes, false).await,
                    Ok(SessionOutput::Exited { code }) => {
                        end = channel::exit_text(protocol, code);
                        break;
                    }
                    Err(error) => {
                        end = broke_off(Status::internal(format!(
                            "error executing command in container: {error}"
                        )));
                        break;
                    }
                };
                if !is_there {
                    return;
                }
            }
        }
        Err(status) => end = broke_off(status),
    }
    for (channel, last) in [
        (channel::STDOUT, Bytes::new()),
        (channel::STDERR, Bytes::new()),
        (channel::STATUS, end.map(Bytes::from).unwrap_or_default()),
    ] {
        if !send(channel, last, true).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::session::SessionCounters;
    use flate2::{Compress, Compression, FlushCompress};
    use protocol::NodeName;
    use protocol::node::NodeDoorError;
    use protocol::runtime::{LogRequest, LogStream};
    use protocol::session::{ExecSpec, InputStream, OutputStream};

    /// A command that says what it hears, and ends with 7 when nothing more comes.
    struct Echo;

    #[async_trait::async_trait]
    impl NodeDoor for Echo {
        async fn logs(&self, _: &NodeName, _: LogRequest) -> Result<LogStream, NodeDoorError> {
            Err(NodeDoorError::Refused("no logs".to_owned()))
        }

        async fn exec(&self, _: &NodeName, _: ExecSpec, input: InputStream) -> Result<OutputStream, NodeDoorError> {
            let said = input.map(|item| match item {
                SessionInput::Stdin(bytes) => Ok(SessionOutput::Stdout(bytes)),
                SessionInput::Resize { width, height } => Ok(SessionOutput::Stdout(format!("{width}x{height}").into())),
                SessionInput::StdinClosed => Ok(SessionOutput::Exited { code: 7 }),
            });
            Ok(said.boxed())
        }
    }

    /// Opens a stream as a client does.
    fn open(headers: &mut Compress, stream: u32, kind: &str) -> Bytes {
        let mut block = 1u32.to_be_bytes().to_vec();
        for text in ["streamtype", kind] {
            block.extend((text.len() as u32).to_be_bytes());
            block.extend(text.as_bytes());
        }
        let mut packed = Vec::with_capacity(256);
        headers.compress_vec(&block, &mut packed, FlushCompress::Sync).unwrap();
        let content = [&stream.to_be_bytes()[..], &[0; 6], &packed].concat();
        let head = [0x80, 3, 0, 1, 0, 0, 0, content.len() as u8];
        [&head[..], &content].concat().into()
    }

    fn data(stream: u8, fin: bool, bytes: &[u8]) -> Bytes {
        let head = [0, 0, 0, stream, u8::from(fin), 0, 0, bytes.len() as u8];
        [&head[..], bytes].concat().into()
    }

    fn plan(tty: bool) -> Plan {
        let streams = StreamChoice {
            stdin: true,
            stdout: true,
            stderr: !tty,
            tty,
        };
        let spec = ExecSpec {
            pod: "u".into(),
            container: "a".into(),
            command: vec!["cat".into()],
            streams,
        };
        Plan {
            node: NodeName::from("n1"),
            pod: super::super::plan::PodNames {
                name: "p".into(),
                uid: "u".into(),
            },
            work: Work::Exec(spec),
        }
    }

    /// What a client is told on each stream until all that are to end have ended.
    async fn told(sent: Vec<Bytes>, tty: bool, ends: usize) -> HashMap<u32, String> {
        let (sender, mut answers) = mpsc::channel(64);
        let incoming = futures::stream::iter(sent).chain(futures::stream::pending());
        let link = Link {
            incoming: incoming.boxed_local(),
            outgoing: Outgoing::Bytes(sender, Arc::new(SessionCounters::default())),
        };
        let protocol = channel::REMOTE_COMMAND_OVER_SPDY[0];
        let session = run(link, protocol, plan(tty), Arc::new(Echo), Handle::current());
        let client = async {
            let (mut decoder, mut told, mut ended) = (Decoder::new(), HashMap::new(), 0);
            while ended < ends {
                decoder.push(&answers.recv().await.unwrap());
                while let Some(frame) = decoder.next_frame().unwrap() {
                    let Frame::Data { stream, bytes, fin } = frame else {
                        panic!("{frame:?}")
                    };
                    let text: &mut String = told.entry(stream).or_default();
                    text.push_str(std::str::from_utf8(&bytes).unwrap());
                    ended += usize::from(fin);
                }
            }
            told
        };
        tokio::select! {
            () = session => panic!("the session ended before the client left"),
            told = client => told,
        }
    }

    #[tokio::test]
    async fn a_command_hears_its_input_and_tells_its_output_and_its_end() {
        let mut headers = Compress::new(Compression::fast(), true);
        let mut sent: Vec<Bytes> = [(1, "error"), (3, "stdin"), (5, "stdout"), (7, "stderr")]
            .map(|(stream, kind)| open(&mut headers, stream, kind))
            .to_vec();
        sent.extend([data(3, false, b"hello "), data(3, true, b"all")]);
        let told = told(sent, false, 3).await;
        assert_eq!((told[&5].as_str(), told[&7].as_str()), ("hello all", ""));
        assert!(
            told[&1].contains("NonZeroExitCode") && told[&1].contains("\"7\""),
            "{told:?}"
        );
    }

    #[tokio::test]
    async fn a_terminal_hears_its_size() {
        let mut headers = Compress::new(Compression::fast(), true);
        let mut sent: Vec<Bytes> = [(1, "error"), (3, "stdin"), (5, "stdout"), (7, "resize")]
            .map(|(stream, kind)| open(&mut headers, stream, kind))
            .to_vec();
        sent.extend([data(7, false, b"{\"Width\":80,\"Height\":24}\n"), data(3, true, b"")]);
        assert_eq!(told(sent, true, 2).await[&5], "80x24");
    }
}
