//! What the leader does when one CA is to follow another: takes the step that the shell asks for at `/cluster/certificates/authority`, once
//! every node has followed the one before, and tells all nodes of it. What the steps are is `cluster::identity::succession`'s business.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cluster::identity::succession::{Step, Succession, believed};
use cluster::identity::{CertificateFacts, fingerprint};
use cluster::{Membership, Mesh};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use protocol::admin::ActorEntry;
use protocol::store::{ListRequest, ObjectStore, Precondition, Proposal};
use protocol::{Cause, NodeName, Object, Revision};
use serde_json::json;
use supervision::{ActorPath, AdminMessage, Registry, Sleepers};
use tokio::sync::{Notify, mpsc};

use crate::authority::{authority_write, stored_authority};
use crate::clock::now;
use crate::renewal;

/// How soon nodes are told again that have not followed.
const AGAIN: Duration = Duration::from_secs(2);
/// How many nodes are told at a time.
const AT_ONCE: usize = 32;
/// How many messages of the shell may wait.
const WAITING_MAX: usize = 16;

type Failure = Box<dyn Error + Send + Sync>;

/// The keeper of the CA.
pub struct Keeper {
    pub store: Arc<dyn ObjectStore>,
    pub membership: Membership,
    pub mesh: Mesh,
    pub registry: Registry,
}

/// What nodes have answered: the revision of the CA that they follow, or why they do not.
type Answers = Mutex<BTreeMap<NodeName, Result<Revision, String>>>;

impl Keeper {
    /// Runs as long as this node leads.
    pub async fn keep(self: Arc<Self>) {
        let folder = ActorPath::root().child("cluster/certificates");
        let (sender, mut messages) = mpsc::channel(WAITING_MAX);
        let _shown = self
            .registry
            .add_sleepers(folder.clone(), Arc::new(Shown { folder, sender }));
        let (answers, look) = (Answers::default(), Notify::new());
        let telling = async {
            loop {
                if self.tell_all(&answers).await.unwrap_or(false) {
                    look.notified().await;
                } else {
                    tokio::time::sleep(AGAIN).await;
                }
            }
        };
        let answering = async {
            while let Some(message) = messages.recv().await {
                self.answer(message, &answers).await;
                look.notify_one();
            }
        };
        tokio::join!(telling, answering);
    }

    async fn read(&self, answers: &Answers) -> Result<Standing, Failure> {
        let stored = stored_authority(self.store.as_ref()).await?;
        let succession: Succession = stored.parse()?;
        let mut behind = BTreeMap::new();
        if !succession.is_first() {
            for node in self.nodes().await? {
                match answers.lock().get(&node) {
                    Some(Ok(revision)) if *revision == stored.header.revision => None,
                    Some(Err(reason)) => behind.insert(node, reason.clone()),
                    _ => behind.insert(node, "it is being told".to_owned()),
                };
            }
        }
        Ok(Standing {
            stored,
            succession,
            behind,
        })
    }

    /// Those that live, and those that have a Node and so may come back. Nodes of other programs have no certificate of a member.
    async fn nodes(&self) -> Result<BTreeSet<NodeName>, Failure> {
        let listed = self.store.list(ListRequest::all("nodes")).await?;
        let members = self.membership.members();
        let live = members.iter().filter(|member| member.status.is_live());
        let mut nodes: BTreeSet<NodeName> = live.map(|member| member.name.clone()).collect();
        for (key, node) in listed.items {
            let node = node.value()?;
            let runtime = node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str();
            if runtime.is_some_and(|runtime| runtime.starts_with("actorium://")) {
                nodes.insert(NodeName::from(&*key.name));
            }
        }
        Ok(nodes)
    }

    /// True when all have followed.
    async fn tell_all(&self, answers: &Answers) -> Result<bool, Failure> {
        let Standing {
            stored,
            succession,
            behind,
        } = self.read(answers).await?;
        let told = &(stored.header.revision, succession.authority.certificate_pem);
        let tell = |node: NodeName| async move {
            let answer = renewal::tell(&self.mesh, &node, told).await;
            let (has_followed, answer) = (
                answer.is_ok(),
                answer.map(|()| told.0).map_err(|error| error.to_string()),
            );
            answers.lock().insert(node, answer);
            has_followed
        };
        let followed: Vec<bool> = stream::iter(behind.into_keys())
            .map(tell)
            .buffer_unordered(AT_ONCE)
            .collect()
            .await;
        Ok(!followed.contains(&false))
    }

    async fn answer(&self, message: AdminMessage, answers: &Answers) {
        let (reply, answer) = match message {
            AdminMessage::Ask { question, reply } if question == "state" => {
                let state = self.read(answers).await.and_then(|standing| standing.described());
                (
                    reply,
                    Ok(state.unwrap_or_else(|error| json!({"error": error.to_string()}).to_string())),
                )
            }
            AdminMessage::Ask { reply, .. } => (reply, Err("state".to_owned())),
            AdminMessage::Tell { message, reply } => match Step::ALL.into_iter().find(|step| step.word() == message) {
                Some(step) => {
                    let taken = self.take(step, answers).await;
                    (
                        reply,
                        Ok(taken.map_or_else(|why| format!("nothing was changed: {why}"), str::to_owned)),
                    )
                }
                None => (reply, Err(Step::ALL.map(Step::word).join(", "))),
            },
        };
        let _ = reply.send(answer); // who asked may have gone
    }

    /// Takes a step, and says what people have to do before the next.
    async fn take(&self, step: Step, answers: &Answers) -> Result<&'static str, Failure> {
        let Standing {
            stored,
            succession,
            behind,
        } = self.read(answers).await?;
        if step != succession.next_step() {
            return Err(format!("the next step is `{}`", succession.next_step().word()).into());
        }
        if let Some((node, reason)) = behind.first_key_value() {
            let advice = "Wait for it, or delete its Node if it is gone for good";
            return Err(
                format!("{node} has not followed the last step, and would be cut off: {reason}. {advice}").into(),
            );
        }
        let precondition = Precondition::Revision(stored.header.revision);
        let write = authority_write(&succession.advanced(now())?, &stored.header.uid, precondition)?;
        self.store.propose(Proposal::one(Cause::default(), write)).await?;
        tracing::info!(step = step.word(), "the cluster's CA is being replaced");
        Ok(match step {
            Step::Prepare => {
                "a new CA is believed beside the old one. Copy kubeconfigs anew and restart pods that speak to the API; then `switch`"
            }
            Step::Switch => {
                "the new CA signs. Copy kubeconfigs anew, and have people's certificates and join tokens made again; then `forget`"
            }
            Step::Forget => "the old CA is believed no more. Make a backup: earlier ones have the old CA",
        })
    }
}

/// How far the cluster is.
struct Standing {
    stored: Arc<Object>,
    succession: Succession,
    /// The nodes that have not followed the last step, and why.
    behind: BTreeMap<NodeName, String>,
}

impl Standing {
    fn described(&self) -> Result<String, Failure> {
        let pem = &self.succession.authority.certificate_pem;
        let all: Vec<String> = believed(pem)?.iter().map(|ca| hex::encode(fingerprint(ca))).collect();
        let state = json!({
            "signs": all.first(),
            "validUntil": CertificateFacts::from_pem(pem)?.not_after.rfc3339(),
            "believed": all,
            "nextStep": self.succession.next_step().word(),
            "waitsFor": self.behind,
        });
        Ok(state.to_string())
    }
}

/// The keeper as the shell sees it.
struct Shown {
    folder: ActorPath,
    sender: mpsc::Sender<AdminMessage>,
}

impl Sleepers for Shown {
    fn children(&self, path: &ActorPath) -> Vec<ActorEntry> {
        self.find(&path.child("authority")).into_iter().collect()
    }

    fn find(&self, path: &ActorPath) -> Option<ActorEntry> {
        (*path == self.folder.child("authority")).then(|| ActorEntry {
            path: path.to_string(),
            kind: "certificate-authority".to_owned(),
            state: "running".to_owned(),
            summary: String::new(),
            restarts: 0,
            children: 0,
        })
    }

    fn wake(&self, path: &ActorPath, message: AdminMessage) -> bool {
        self.find(path).is_some() && self.sender.try_send(message).is_ok()
    }
}
