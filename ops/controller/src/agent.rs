//! The commands in a node's pod: `enroll` before the node starts, and `renew` beside it.
//!
//! ```text
//! VOLUME/data/                               the node's data directory
//! VOLUME/identity/volume-id                  tells a repeated request from that of a new volume
//!                 client.pem, peer.pem       a port's key and certificate, in one file so that both change at once
//!                 client-authority.crt, peer-authority.crt, server-authority.crt
//!                 enrolled.json              the controller's last reply
//!                 restore.json               the command that restored the data directory, if any
//!                 node.toml                  the node's configuration, written at each start of the pod
//! ```
//!
//! Invariants
//! * `enrolled.json` is written after the certificates, and the node never starts without it.
//! * With `enrolled.json`, `enroll` doesn't call the controller, even if the certificates have expired. The node then
//!   starts, and serves as soon as `renew` has replaced them.
//! * An unfinished restore doesn't count as data, so the controller asks for the restore again, which resumes it.
//! * Only `enroll` deletes data, because then no node runs. `renew` only deletes `enrolled.json`, so that the next pod
//!   asks the controller.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use http::Method;
use jangbu_program::{Failure, atomic_file, failure::IoContext as _, issuer::NewKey, small_file};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::{process::Command, time::sleep};
use toml::{Table, Value};

use crate::{
    PodOptions,
    enrollment::{self, Assignment, Contents, EnrollReply, EnrollRequest, Enrolled},
    https::{self, Https},
};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How often `renew` asks whether the CAs have changed, and so reports which of them the node has.
const POLL_PAUSE: Duration = Duration::from_secs(10);

const VOLUME_ID_FILE: &str = "volume-id";
const ENROLLED_FILE: &str = "enrolled.json";
const RESTORE_FILE: &str = "restore.json";

/// The file that `jangbu backup restore` keeps in the data directory until it has finished.
const UNFINISHED_RESTORE_FILE: &str = "restored-from";

pub(crate) async fn enroll(
    pod: &PodOptions,
    settings: &Path,
    avoid_leadership_in: &[String],
    restore_command: &[String],
) -> Result<(), Failure> {
    let parsed = small_file::read_toml(settings)?.parse::<Table>();
    let mut settings = parsed.map_err(|error| Failure::usage(format!("{}: {error}", settings.display())))?;
    let volume = Volume::open(&pod.volume)?;
    loop {
        if let Some(enrolled) = volume.read::<Enrolled>(ENROLLED_FILE)? {
            if avoid_leadership_in.contains(&enrolled.assignment.data_center) {
                set(&mut settings, "avoid_leadership", true)?;
            }
            return volume.configure_node(settings, &enrolled);
        }
        volume.check_restored_by(restore_command)?;
        match request_until_admitted(pod, &volume, Instant::now()).await {
            EnrollReply::Enrolled(_) | EnrollReply::Unchanged => {}
            EnrollReply::Restore(assignment) => {
                volume.write(RESTORE_FILE, &json!(restore_command).to_string())?;
                restore(restore_command, &volume.data, &assignment).await?;
            }
            EnrollReply::Discard => volume.discard_data()?,
        }
    }
}

pub(crate) async fn renew(pod: &PodOptions) -> Result<(), Failure> {
    let volume = Volume::open(&pod.volume)?;
    let mut renew_at = Instant::now();
    loop {
        match request_until_admitted(pod, &volume, renew_at).await {
            EnrollReply::Enrolled(enrolled) => renew_at = Instant::now() + Duration::from_secs(enrolled.renew_after_s),
            EnrollReply::Unchanged => {}
            EnrollReply::Discard => volume.forget_enrollment()?,
            EnrollReply::Restore(_) => {
                return Err(Failure::usage("the volume has no identity").advise("run `jangbu-controller enroll` first"));
            }
        }
        // The node loads new files within a second. So by the next request it uses the version that is reported.
        sleep(POLL_PAUSE).await;
    }
}

/// Blocks until the controller admits this pod, and logs each new reason why it doesn't.
async fn request_until_admitted(pod: &PodOptions, volume: &Volume, renew_at: Instant) -> EnrollReply {
    let mut last_message = String::new();
    loop {
        match request(pod, volume, renew_at).await {
            Ok(reply) => return reply,
            Err(failure) if failure.message == last_message => {}
            Err(failure) => {
                tracing::warn!("waiting for certificates: {failure}");
                last_message = failure.message;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Asks for the certificates of a new key, and stores them. Before `renew_at`, the controller issues them only if the
/// CAs have changed.
async fn request(pod: &PodOptions, volume: &Volume, renew_at: Instant) -> Result<EnrollReply, Failure> {
    let key = NewKey::generate()?;
    let contents = volume.contents()?;
    let request = EnrollRequest {
        volume_id: volume.id()?,
        contents,
        public_key: key.public,
        version: volume.read::<Enrolled>(ENROLLED_FILE)?.map(|enrolled| enrolled.version).unwrap_or_default(),
        is_renewal_due: renew_at <= Instant::now(),
    };
    let controller = Https::new(&pod.controller, &pod.ca, &pod.token_file)?;
    let response = controller.call(Method::POST, enrollment::PATH, Some(&json!(request))).await?;
    let reply = https::parse(enrollment::PATH, &response)?;
    if let EnrollReply::Enrolled(enrolled) = &reply {
        let node_id = enrolled.assignment.node_id;
        if let Contents::Node { id } = contents
            && id != node_id
        {
            return Err(Failure::general(format!(
                "node id mismatch: this is node {id}, but the controller expects node {node_id}"
            )));
        }
        volume.install(enrolled, &key.private)?;
        tracing::info!(node_id, "stored new certificates");
    }
    Ok(reply)
}

/// Runs the command that restores a backup. The command resumes an interrupted restore.
async fn restore(command: &[String], data: &Path, assignment: &Assignment) -> Result<(), Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(Failure::usage("the controller requested a restore, but no restore command was given after `--`"));
    };
    let status = Command::new(program)
        .args(arguments)
        .arg("--into")
        .arg(data)
        .args(["--node-id", &assignment.node_id.to_string()])
        .args(["--peer-address", &assignment.peer_address])
        .args(["--client-address", &assignment.client_address])
        .args(["--data-center", &assignment.data_center])
        .kill_on_drop(true)
        .status()
        .await
        .during(|| program.clone())?;
    if !status.success() {
        return Err(Failure::general(format!("the restore failed ({status})")));
    }
    Ok(())
}

/// The two directories on a node's volume.
struct Volume {
    identity: PathBuf,
    data: PathBuf,
}

impl Volume {
    fn open(root: &Path) -> Result<Volume, Failure> {
        let identity = root.join("identity");
        fs::create_dir_all(&identity).during(|| identity.display().to_string())?;
        File::open(root).and_then(|root| root.sync_all()).during(|| root.display().to_string())?;
        Ok(Volume { identity, data: root.join("data") })
    }

    fn id(&self) -> Result<u64, Failure> {
        if let Some(id) = self.read(VOLUME_ID_FILE)? {
            return Ok(id);
        }
        let id: u64 = rand::random();
        self.write(VOLUME_ID_FILE, &id.to_string())?;
        Ok(id)
    }

    fn contents(&self) -> Result<Contents, Failure> {
        Ok(match self.read::<Enrolled>(ENROLLED_FILE)? {
            Some(enrolled) => Contents::Node { id: enrolled.assignment.node_id },
            None if self.has_data()? => Contents::Data,
            None => Contents::Empty,
        })
    }

    /// Returns whether the data directory has any contents other than an unfinished restore.
    fn has_data(&self) -> Result<bool, Failure> {
        if !exists(&self.data)? {
            return Ok(false);
        }
        let mut is_empty = true;
        for entry in fs::read_dir(&self.data).during(|| self.data.display().to_string())? {
            let name = entry.during(|| self.data.display().to_string())?.file_name();
            // This also matches the temporary name under which the file is written.
            if name.to_string_lossy().contains(UNFINISHED_RESTORE_FILE) {
                return Ok(false);
            }
            is_empty = false;
        }
        Ok(!is_empty)
    }

    /// Refuses data that an earlier pod has restored from another backup, or up to another time.
    fn check_restored_by(&self, command: &[String]) -> Result<(), Failure> {
        match self.read::<Vec<String>>(RESTORE_FILE)? {
            Some(earlier) if earlier != command && self.has_data()? => {
                Err(Failure::usage(format!("the volume contains data from a different restore: {}", earlier.join(" ")))
                    .advise("revert the `restore` values, or delete this pod and its claim to start again"))
            }
            _ => Ok(()),
        }
    }

    fn forget_enrollment(&self) -> Result<(), Failure> {
        let path = self.identity.join(ENROLLED_FILE);
        if exists(&path)? {
            tracing::warn!("this node was removed by a scale-down: the next pod will join as a new node");
            fs::remove_file(&path).during(|| path.display().to_string())?;
        }
        Ok(())
    }

    fn discard_data(&self) -> Result<(), Failure> {
        tracing::warn!("deleting the data of a node that was removed by a scale-down");
        fs::remove_dir_all(&self.data).during(|| self.data.display().to_string())
    }

    fn install(&self, enrolled: &Enrolled, private_key: &str) -> Result<(), Failure> {
        self.write("server-authority.crt", &enrolled.server_ca)?;
        for (port, certificates) in [("client", &enrolled.client), ("peer", &enrolled.peer)] {
            self.write(&format!("{port}-authority.crt"), &certificates.ca)?;
            let key = certificates.key.as_deref().unwrap_or(private_key);
            self.write(&format!("{port}.pem"), &format!("{}{key}", certificates.certificate))?;
        }
        self.write(ENROLLED_FILE, &json!(enrolled).to_string())
    }

    /// Writes the node's configuration: the settings, and what differs from node to node.
    fn configure_node(&self, mut settings: Table, enrolled: &Enrolled) -> Result<(), Failure> {
        let Assignment { node_id, peer_address, client_address, data_center } = &enrolled.assignment;
        set(&mut settings, "node_id", *node_id as i64)?;
        set(&mut settings, "data_dir", self.data.display().to_string())?;
        set(&mut settings, "data_center", data_center.as_str())?;
        set(&mut settings, "advertise.peer", peer_address.as_str())?;
        set(&mut settings, "advertise.client", client_address.as_str())?;
        set(&mut settings, "tls.mode", "on")?;
        set(&mut settings, "tls.cluster", enrolled.cluster.as_str())?;
        let directory = self.identity.display();
        set(&mut settings, "tls.server_ca", format!("{directory}/server-authority.crt"))?;
        for port in ["client", "peer"] {
            set(&mut settings, &format!("tls.{port}.ca"), format!("{directory}/{port}-authority.crt"))?;
            set(&mut settings, &format!("tls.{port}.certificate"), format!("{directory}/{port}.pem"))?;
            set(&mut settings, &format!("tls.{port}.key"), format!("{directory}/{port}.pem"))?;
        }
        let text = settings.to_string();
        // An unchanged file isn't written, so that a node can restart on a full disk.
        if small_file::read(&self.identity.join("node.toml")).is_ok_and(|old| old == text) {
            return Ok(());
        }
        self.write("node.toml", &text)
    }

    /// Parses a JSON file of the identity, if it exists.
    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Failure> {
        let path = self.identity.join(name);
        if !exists(&path)? {
            return Ok(None);
        }
        let parsed = serde_json::from_str(&small_file::read(&path)?);
        parsed.map(Some).map_err(|error| Failure::general(format!("{}: {error}", path.display())))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.identity.join(name);
        atomic_file::replace(&path, text.as_bytes(), 0o600).during(|| path.display().to_string())
    }
}

fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().during(|| path.display().to_string())
}

/// Sets a key such as `tls.peer.key`. Fails if the settings give it another value.
fn set(settings: &mut Table, key: &str, value: impl Into<Value>) -> Result<(), Failure> {
    let conflict = || Failure::usage(format!("the {key} setting is managed by the controller and can't be changed"));
    let mut table = settings;
    let mut rest = key;
    while let Some((section, tail)) = rest.split_once('.') {
        table = table.entry(section).or_insert(Table::new().into()).as_table_mut().ok_or_else(conflict)?;
        rest = tail;
    }
    let value = value.into();
    match table.insert(rest.to_owned(), value.clone()) {
        Some(old) if old != value => Err(conflict()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_counts_as_empty_until_its_restore_has_finished() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        fs::create_dir(&volume.data).unwrap();
        assert!(matches!(volume.contents(), Ok(Contents::Empty)));

        let marker = volume.data.join(UNFINISHED_RESTORE_FILE);
        fs::write(&marker, "monday").unwrap();
        fs::create_dir(volume.data.join("group-0")).unwrap();
        assert!(matches!(volume.contents(), Ok(Contents::Empty)));

        fs::remove_file(&marker).unwrap();
        assert!(matches!(volume.contents(), Ok(Contents::Data)));
    }

    #[test]
    fn a_restore_can_be_changed_only_until_it_has_produced_data() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.write(RESTORE_FILE, r#"["monday"]"#).unwrap();
        assert!(volume.check_restored_by(&["tuesday".into()]).is_ok());

        fs::create_dir_all(volume.data.join("group-0")).unwrap();
        assert!(volume.check_restored_by(&["monday".into()]).is_ok());
        assert!(volume.check_restored_by(&["tuesday".into()]).is_err());
    }
}
