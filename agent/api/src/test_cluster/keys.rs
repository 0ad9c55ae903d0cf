//! Gives a machine its keyring, from a new CA or through the `Join` RPC.

use super::machine::{Machine, PausedClock};
use ha_core::base::id::NodeId;
use ha_core::model::ClusterConfig;
use ha_core::state::trust::TrustCommand;
use ha_node::environment::Clock as _;
use ha_proto::control as pb;
use ha_trust::authority::{Authority, SealKey, request};
use ha_trust::identity::Subject;
use ha_trust::keyring::Keyring;
use ha_web::Client;
use tonic::Status;

/// Writes the first node's keyring, and returns the command that records the CA.
pub fn create_authority(machine: &Machine, id: NodeId, config: &ClusterConfig) -> TrustCommand {
    let (now, seal) = (PausedClock.wall(), SealKey::generate().unwrap());
    let authority = Authority::generate(id, now).unwrap();
    let command = TrustCommand::Introduce {
        fingerprint: authority.fingerprint(),
        certificate: authority.certificate().to_vec(),
        cross: Vec::new(),
        sealed_key: authority.sealed_key(&seal).unwrap(),
    };
    let ((key, request), subject) = (request().unwrap(), Subject::Node(machine.member.id));
    let certificate = authority.sign(&request, &subject, id, now, config.certificate_lifetime);
    let keyring = Keyring {
        generation: 1,
        authorities: vec![authority.certificate().to_vec()],
        crosses: Vec::new(),
        certificate: certificate.unwrap(),
        key: key.serialize_der().into(),
        seal,
    };
    keyring.save(machine.dir()).unwrap();
    command
}

/// Joins through `client`, and writes the keyring from the reply.
pub async fn join(machine: &Machine, mut client: Client, token: &str) -> Result<(), Status> {
    let ((key, request), member) = (request().unwrap(), machine.member.clone());
    let request = pb::JoinRequest {
        id: member.id.to_string(),
        name: member.name,
        listen: member.listen.to_string(),
        address: member.address.to_string(),
        role: member.role.word().to_owned(),
        version: member.version,
        token: token.to_owned(),
        request,
        checks: member.checks.into_iter().collect(),
        speaks_min: member.record_versions.min.0,
        speaks_max: member.record_versions.max.0,
        rejoin: false,
        probe_first: false,
        preview: false,
    };
    let reply = client.join(request).await?.into_inner();
    let keyring = Keyring {
        generation: reply.generation,
        authorities: reply.authorities,
        crosses: Vec::new(),
        certificate: reply.certificate,
        key: key.serialize_der().into(),
        seal: SealKey(reply.seal.try_into().unwrap()),
    };
    keyring.save(machine.dir()).unwrap();
    Ok(())
}
