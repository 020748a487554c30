//! The namespace that a new object brings with it, where the operator wants that (the plugin NamespaceAutoProvision). It is a
//! creation of its own by the API server, which webhooks and policies judge, and it stays when the object is refused.

use access::User;
use access::user::{API_SERVER, MASTERS};
use admission::Operation;
use api::access::Access;
use api::kinds;
use api::status::Status;
use protocol::store::{ProposeError, Refusal};
use serde_json::{Value, json};

use super::create::Outcome;
use super::{Circumstances, Writer, namespace_contents, propose_status};
use crate::admitting::policy::Gate;
use crate::request::path::Target;

impl Writer {
    /// Creates the namespace of a new object, if it is wanted and there is none.
    pub(super) async fn provide_namespace(
        &self,
        gate: &Gate<'_>,
        object: &Value,
        with: &Circumstances,
    ) -> Result<(), Status> {
        let attributes = &gate.attributes;
        if with.dry_run || !self.policy.lacks_namespace(attributes) {
            return Ok(());
        }
        let provided = self.create_namespace(attributes.namespace, with).await;
        provided.map_err(|status| match status.code {
            403 => status,
            _ => Status::forbidden(attributes.kind, object.at(&["metadata"]).text("name"), status.message),
        })?;
        // What the namespace begins with, a pod's account above all, was not there when the gate was made.
        self.policy.prepare(attributes, object).await
    }

    async fn create_namespace(&self, name: &str, with: &Circumstances) -> Result<(), Status> {
        let target = Target {
            kind: kinds::find("", "v1", "namespaces").ok_or_else(Status::no_such_resource)?,
            namespace: String::new(),
            name: None,
            subresource: None,
        };
        let author = User::authenticated(API_SERVER, [MASTERS]);
        // The request's own uid is the object's, and the first two beside it are those of what the namespace begins with.
        let uid = namespace_contents::uid(2, with).to_string();
        let with = Circumstances::of_actor(&author, with.now, uid, with.random, with.cause);
        let sent = json!({"metadata": {"name": name}});
        let gate = self.gate(&target, Operation::Create, &sent, &with).await?;
        let context = with.context("", &[], &gate);
        let prepare = || api::write::prepare_create(target.kind, "", sent.clone(), &context);
        let written = gate.decide(prepare).await?;
        match self.put_new(target.kind, written, &gate, &with, with.random).await? {
            // Another request may have been first.
            Outcome::Stored(..)
            | Outcome::Refused {
                error: ProposeError::Refused(Refusal::AlreadyExists { .. }),
                ..
            } => Ok(()),
            Outcome::Refused { error, .. } => Err(propose_status(target.kind, name, error)),
        }
    }
}
