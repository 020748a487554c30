//! What actors write, on its way past webhooks and policies: the same that judge clients' requests. A write is told as
//! the requests that it stands for (`admission::requests`), and each is asked about. New objects were admitted by the
//! built-in plugins already; what webhooks make of them is judged by those again. Who writes here needs no right: it is
//! a part of the system.

use access::User;
use admission::Operation;
use admission::matching::Verb;
use admission::requests::{Course, Step};
use api::access::Access;
use api::cause::Causes;
use api::kinds::{self, Kind};
use api::status::Status;
use protocol::store::{Change, Denial, Precondition, ProposeError, ReadError, Write};
use protocol::{Cause, Draft, Key, Object, Resource, UnixMillis};
use serde_json::Value;

use super::{Circumstances, Writer};
use crate::doorway::audit::Notes;
use crate::request::path::Target;

impl Writer {
    /// Whether anybody may want to judge an actor's write.
    pub fn is_concerned(&self, write: &Write) -> bool {
        self.policy.is_concerned(write)
    }

    /// An actor's write as it may be stored: another draft where webhooks or policies changed it, `None` where it stays
    /// as it is. A write that the store will refuse is not asked about.
    ///
    /// # Errors
    ///
    /// `Denied`, or what kept it from being judged.
    pub async fn review(&self, write: &Write, with: &Circumstances) -> Result<Option<Draft>, ProposeError> {
        self.policy.loaded().await.map_err(unjudged)?;
        if !self.is_concerned(write) {
            return Ok(None);
        }
        let key = write.key();
        let (draft, precondition) = match write {
            Write::Put {
                draft, precondition, ..
            } => (Some(draft), *precondition),
            Write::Delete { precondition, .. } => (None, *precondition),
        };
        let stored = match precondition {
            Precondition::Absent => None,
            Precondition::None | Precondition::Revision(_) => self.store.read(key).await.map_err(unread)?,
        };
        let revision = stored.as_ref().map(|stored| stored.header.revision);
        let is_outdated = matches!(precondition, Precondition::Revision(expected) if revision != Some(expected));
        let changes_nothing = match (draft, &stored) {
            (Some(draft), Some(stored)) => draft.changes_nothing(stored),
            (None, None) => true,
            _ => false,
        };
        if is_outdated || changes_nothing {
            return Ok(None);
        }
        let (now, wanted) = (parsed(stored.as_deref())?, parsed(draft.map(Draft::preview).as_ref())?);
        let Some(kind) = self.kind_of(&key.resource, if wanted.is_null() { &now } else { &wanted }) else {
            // Its kind has just been removed, and with it whoever could name it in a rule.
            return Ok(None);
        };
        let course = Course::new(kind, served(kind, now), served(kind, wanted));
        let reviewed = self.review_steps(kind, key, course, with).await;
        reviewed.map_err(|(change, reason)| ProposeError::Denied {
            denials: vec![Denial {
                key: key.clone(),
                change,
                reason,
            }],
        })
    }

    /// Asks about each request in turn. Returns the draft where something was changed, or what was refused and why.
    async fn review_steps(
        &self,
        kind: &'static Kind,
        key: &Key,
        mut course: Course<'_>,
        with: &Circumstances,
    ) -> Result<Option<Draft>, (Change, String)> {
        let before = course.wanted().clone();
        let mut change = Change::Updated;
        for step in course.steps() {
            change = step.change();
            let reviewed = self.review_step(kind, key, step, &course, with).await;
            let reviewed = reviewed.map_err(|status| match change {
                Change::Created => (change, in_words_that_stay(&status.message, &before)),
                Change::Updated | Change::Deleted => (change, status.message),
            })?;
            course.take(step, reviewed).map_err(|reason| (change, reason))?;
        }
        if before.is_null() || *course.wanted() == before {
            return Ok(None);
        }
        let mut causes = Causes::default();
        (kind.validate)(course.wanted(), &mut causes);
        if !causes.is_empty() {
            return Err((change, Status::invalid(kind, &key.name, causes.0).message));
        }
        let draft = kind.draft(course.wanted());
        draft.map(Some).map_err(|error| (change, error.to_string()))
    }

    async fn review_step(
        &self,
        kind: &'static Kind,
        key: &Key,
        step: Step,
        course: &Course<'_>,
        with: &Circumstances,
    ) -> Result<Value, Status> {
        let target = Target {
            kind,
            namespace: key.namespace.to_string(),
            name: Some(key.name.to_string()),
            subresource: step.subresource,
        };
        let mut brought = course.brought(step);
        let operation = match step.verb {
            Verb::Create | Verb::Connect => Operation::Create,
            Verb::Update => Operation::Update,
            Verb::Delete => Operation::Delete,
        };
        let gate = self.gate(&target, operation, &brought, with).await?;
        if step.verb == Verb::Create && step.subresource.is_none() {
            return gate.review_admitted(&brought).await;
        }
        gate.consult(&mut brought, course.old(step)).await?;
        Ok(brought)
    }

    fn kind_of(&self, resource: &Resource, object: &Value) -> Option<&'static Kind> {
        kinds::find_by_resource(resource).or_else(|| self.policy.custom_kind(resource, object))
    }
}

/// An object's content; null where there is none.
fn parsed(object: Option<&Object>) -> Result<Value, ProposeError> {
    let value = object.map(Object::value).transpose();
    value
        .map(Option::unwrap_or_default)
        .map_err(|error| ProposeError::Storage {
            reason: error.to_string(),
        })
}

/// A refusal without the generated part of a new object's name: the next try has another one, and the same words again
/// are one Event. Kubernetes chooses the name after admission, so that it reads the same there.
fn in_words_that_stay(message: &str, object: &Value) -> String {
    let metadata = object.at(&["metadata"]);
    match (metadata.text("name"), metadata.text("generateName")) {
        ("", _) | (_, "") => message.to_owned(),
        (name, prefix) => message.replace(name, prefix),
    }
}

/// An object as the API tells it.
fn served(kind: &Kind, object: Value) -> Value {
    if object.is_null() { object } else { kind.served(object) }
}

/// Nothing was written, and later it may be.
fn unjudged(status: Status) -> ProposeError {
    ProposeError::NoLeader { reason: status.message }
}

fn unread(error: ReadError) -> ProposeError {
    ProposeError::NoLeader {
        reason: error.to_string(),
    }
}

impl Circumstances {
    /// Those of an actor's write.
    pub fn of_actor(author: &User, now: UnixMillis, uid: String, random: u64, cause: Cause) -> Circumstances {
        Circumstances {
            now,
            uid,
            random,
            manager: "actorium-control-plane".to_owned(),
            user: author.clone(),
            validation: api::write::FieldValidation::Ignore,
            dry_run: false,
            named_manager: String::new(),
            cause,
            notes: Notes::default(),
        }
    }
}
