//! The administrator's kubeconfig on this machine: written when the cluster is made, or where the operator asks for one, and its
//! certificate renewed before it runs out. Whoever copied the file elsewhere copies it again within its certificate's life.

use std::sync::Arc;
use std::time::Duration;

use cluster::identity::succession::signer;
use cluster::identity::{ADMINISTRATOR_USER, CertificateFacts, ClusterAuthority, Issued};
use config::{Kubeconfig, NodeConfiguration};
use protocol::UnixMillis;
use protocol::store::ObjectStore;

use crate::authority;
use crate::clock::now;

/// How the file calls this cluster.
const CLUSTER: &str = "actorium";
/// The pause after an attempt that failed: the cluster may have no leader as yet. Each further one is twice as long, up to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));

/// Writes the file of a new certificate, beside what people have in it.
///
/// # Errors
///
/// The file cannot be written, or is no kubeconfig.
pub fn write(config: &NodeConfiguration, authority: &ClusterAuthority, admin: &Issued) -> Result<(), String> {
    let server = format!("https://{}", config.https_address());
    let (certificate, key) = (&admin.certificate_pem, &admin.key_pem);
    Kubeconfig::admin(CLUSTER, &server, authority.certificate_pem(), certificate, key)
        .merge_into(&config.kubeconfig)
        .map_err(|error| error.to_string())
}

/// Writes the file where it is missing, and keeps its certificate valid from then on. Somebody who deletes it has it back after the next
/// start.
pub async fn keep(store: Arc<dyn ObjectStore>, config: NodeConfiguration) {
    let mut is_wanted = !config.kubeconfig.exists();
    let mut pause = PAUSES.0;
    loop {
        let due = match certificate(&config) {
            None => is_wanted,
            Some(facts) => facts.renewal_due(now()),
        };
        if due {
            if let Err(error) = issue(store.as_ref(), &config, now()).await {
                if pause > Duration::from_secs(10) {
                    tracing::warn!(%error, path = %config.kubeconfig.display(), "the kubeconfig is not written as yet");
                }
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(PAUSES.1);
                continue;
            }
            (is_wanted, pause) = (false, PAUSES.0);
        }
        let wait_ms = certificate(&config).map_or(3_600_000, |facts| facts.next_look_ms(now()));
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }
}

/// Has a file that this program wrote believe these CAs, with a certificate of the one that signs.
///
/// # Errors
///
/// The CA cannot be read, or the file cannot be written.
pub async fn follow(store: &dyn ObjectStore, config: &NodeConfiguration, believed: &str) -> Result<(), String> {
    // Who has no valid certificate of this cluster is not given one.
    let Some(facts) = certificate(config).filter(|facts| facts.is_signed_by(believed).unwrap_or(false)) else {
        return Ok(());
    };
    let mut file = Kubeconfig::load(&config.kubeconfig).map_err(|error| error.to_string())?;
    // People may have put the CA of a proxy there.
    let is_outdated = |known: String| known != believed && facts.is_signed_by(&known).unwrap_or(false);
    if file.authority(CLUSTER).is_some_and(is_outdated) {
        file.renew_authority(CLUSTER, believed);
        file.save(&config.kubeconfig).map_err(|error| error.to_string())?;
    }
    match facts.is_signed_by(signer(believed)) {
        Ok(true) => Ok(()),
        _ => issue(store, config, now()).await,
    }
}

/// What the certificate says that this program once wrote into the file. Another one is its owner's business.
fn certificate(config: &NodeConfiguration) -> Option<CertificateFacts> {
    let pem = Kubeconfig::load(&config.kubeconfig).ok()?.admin_certificate(CLUSTER)?;
    let facts = CertificateFacts::from_pem(&pem).ok()?;
    (facts.common_name == ADMINISTRATOR_USER).then_some(facts)
}

async fn issue(store: &dyn ObjectStore, config: &NodeConfiguration, now: UnixMillis) -> Result<(), String> {
    let authority = authority::authority(store).await.map_err(|error| error.to_string())?;
    let authority = authority.valid_for(config.certificate_validity);
    let admin = authority.issue_admin(now).map_err(|error| error.to_string())?;
    if certificate(config).is_none() {
        return write(config, &authority, &admin);
    }
    let mut file = Kubeconfig::load(&config.kubeconfig).map_err(|error| error.to_string())?;
    file.renew_admin(CLUSTER, &admin.certificate_pem, &admin.key_pem);
    file.save(&config.kubeconfig).map_err(|error| error.to_string())?;
    tracing::info!(path = %config.kubeconfig.display(), "the administrator's certificate was renewed in the kubeconfig");
    Ok(())
}
