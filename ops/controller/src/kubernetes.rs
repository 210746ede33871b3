//! The calls of Kubernetes' API that the controller makes, all within its namespace.
//!
//! Invariants
//! * Each change but a patch names the version or the UID of what was observed, so it fails if the object
//!   has changed since.

use std::{collections::BTreeMap, env, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{Method, StatusCode};
use jangbu_jwt::KeySet;
use jangbu_program::{Failure, clock, text};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    config::Config,
    https::{self, Https},
};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The annotation of a claim whose volume was enrolled. It proves that a cluster has existed, even without any Secret.
const ENROLLED_ANNOTATION: &str = "jangbu/enrolled";
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";

pub(crate) struct Kubernetes {
    api: Https,
    namespace: String,
    release: String,
}

#[derive(Clone, Copy)]
pub(crate) enum Store {
    Secret,
    ConfigMap,
}

/// A Secret or a ConfigMap, which may not exist yet.
#[derive(Clone)]
pub(crate) struct Document {
    store: Store,
    name: String,
    /// The whole object, so that an update keeps what others have added, such as annotations.
    object: Value,
}

impl Document {
    pub(crate) fn exists(&self) -> bool {
        self.object["metadata"]["resourceVersion"].is_string()
    }

    /// Returns the value of a key, if there is one and it is text.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let value = self.object["data"][key].as_str()?;
        match self.store {
            Store::Secret => String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok(),
            Store::ConfigMap => Some(value.to_owned()),
        }
    }

    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.object["data"][key] = match self.store {
            Store::Secret => BASE64_STANDARD.encode(value).into(),
            Store::ConfigMap => value.into(),
        };
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][key].as_str()
    }

    pub(crate) fn annotate(&mut self, key: &str, value: &str) {
        self.object["metadata"]["annotations"][key] = value.into();
    }

    pub(crate) fn has_data_of(&self, other: &Document) -> bool {
        self.object["data"] == other.object["data"]
    }

    #[cfg(test)]
    pub(crate) fn unsaved_secret() -> Document {
        Document { store: Store::Secret, name: String::new(), object: Value::Null }
    }

    pub(crate) fn copy_data_from(&mut self, other: &Document) {
        self.object["data"] = other.object["data"].clone();
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum EventType {
    Normal,
    Warning,
}

impl Kubernetes {
    /// Returns a client with the address and the credentials that Kubernetes gives to each pod.
    pub(crate) fn in_cluster(config: &Config) -> Result<Kubernetes, Failure> {
        let variable =
            |name| env::var(name).map_err(|_| Failure::usage(format!("{name} isn't set: run this command in a pod")));
        let address = https::address(&variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let files = Path::new(SERVICE_ACCOUNT);
        let api = Https::new(&address, &files.join("ca.crt"), &files.join("token"))?;
        Ok(Kubernetes { api, namespace: config.namespace.clone(), release: config.name.clone() })
    }

    /// Returns the keys that sign service account tokens. By default, every service account may read them.
    pub(crate) async fn token_keys(&self) -> Result<KeySet, Failure> {
        self.call(Method::GET, "/openid/v1/jwks", None).await
    }

    pub(crate) async fn stateful_set(&self) -> Result<Value, Failure> {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", self.namespace, self.release);
        self.call(Method::GET, &path, None).await
    }

    /// Returns the release's objects of one resource, such as `pods`.
    pub(crate) async fn list(&self, resource: &str) -> Result<Vec<Value>, Failure> {
        #[derive(serde::Deserialize)]
        struct List {
            items: Vec<Value>,
        }
        let path = self.path(&format!("{resource}?labelSelector={INSTANCE_LABEL}%3D{}", self.release));
        Ok(self.call::<List>(Method::GET, &path, None).await?.items)
    }

    pub(crate) async fn read(&self, store: Store, name: &str) -> Result<Document, Failure> {
        let path = format!("{}/{name}", self.path_of(store));
        let response = self.api.call(Method::GET, &path, None).await?;
        let object = if response.status() == StatusCode::NOT_FOUND {
            // It gets no instance label, by which some deployment tools would take it for theirs, and prune it.
            let labels = BTreeMap::from([("app.kubernetes.io/managed-by", "jangbu-controller")]);
            json!({"metadata": {"name": name, "labels": labels}})
        } else {
            https::parse(&path, &response)?
        };
        Ok(Document { store, name: name.to_owned(), object })
    }

    /// Creates or updates a document by compare-and-set: fails if it was written since it was read.
    pub(crate) async fn write(&self, document: &mut Document) -> Result<(), Failure> {
        let collection = self.path_of(document.store);
        let (method, path) = match document.exists() {
            true => (Method::PUT, format!("{collection}/{}", document.name)),
            false => (Method::POST, collection),
        };
        document.object = self.call(method, &path, Some(&document.object)).await?;
        Ok(())
    }

    /// Sets how many voters' pods must stay ready for an eviction to be allowed.
    pub(crate) async fn set_disruption_budget(&self, min_available: usize) -> Result<(), Failure> {
        let path = format!("/apis/policy/v1/namespaces/{}/poddisruptionbudgets/{}", self.namespace, self.release);
        let budget: Value = self.call(Method::GET, &path, None).await?;
        if budget["spec"]["minAvailable"] != min_available {
            let patch = json!({"spec": {"minAvailable": min_available}});
            self.call::<Value>(Method::PATCH, &path, Some(&patch)).await?;
        }
        Ok(())
    }

    pub(crate) async fn mark_claim(&self, name: &str) -> Result<(), Failure> {
        let patch = json!({"metadata": {"annotations": {ENROLLED_ANNOTATION: "true"}}});
        self.change(Method::PATCH, &format!("persistentvolumeclaims/{name}"), patch).await
    }

    /// Returns whether some claim of the release has the mark of [`Self::mark_claim`].
    pub(crate) async fn has_marked_claim(&self) -> Result<bool, Failure> {
        Ok(self.list("persistentvolumeclaims").await?.iter().any(is_marked))
    }

    pub(crate) async fn delete_pod(&self, name: &str, uid: &str) -> Result<(), Failure> {
        self.change(Method::DELETE, &format!("pods/{name}"), json!({"preconditions": {"uid": uid}})).await
    }

    /// Deletes a pod unless its disruption budget forbids that.
    pub(crate) async fn evict_pod(&self, name: &str, uid: &str) -> Result<(), Failure> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name},
            "deleteOptions": {"preconditions": {"uid": uid}},
        });
        self.change(Method::POST, &format!("pods/{name}/eviction"), eviction).await
    }

    /// Logs a message, and records it as an Event of the StatefulSet. A failure to record it is only logged.
    pub(crate) async fn report(&self, event_type: EventType, reason: &str, message: &str) {
        let message = text::printable(message);
        match event_type {
            EventType::Normal => tracing::info!(reason, "{message}"),
            EventType::Warning => tracing::warn!(reason, "{message}"),
        }
        // `kubectl describe` finds Events by the UID. Without it, `kubectl get events` still shows them.
        let stateful_set = self.stateful_set().await.unwrap_or_default();
        let now = text::timestamp_text(clock::now_ns());
        let event = json!({
            "metadata": {"generateName": format!("{}-", self.release)},
            "involvedObject": {
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "namespace": self.namespace,
                "name": self.release,
                "uid": stateful_set["metadata"]["uid"],
            },
            "type": format!("{event_type:?}"),
            "reason": reason,
            "message": message,
            "source": {"component": "jangbu-controller"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        if let Err(error) = self.change(Method::POST, "events", event).await {
            tracing::warn!(%error, "failed to record the Event");
        }
    }

    fn path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }

    fn path_of(&self, store: Store) -> String {
        match store {
            Store::Secret => self.path("secrets"),
            Store::ConfigMap => self.path("configmaps"),
        }
    }

    async fn change(&self, method: Method, resource: &str, body: Value) -> Result<(), Failure> {
        self.call::<Value>(method, &self.path(resource), Some(&body)).await.map(drop)
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: Option<&Value>) -> Result<T, Failure> {
        https::parse(path, &self.api.call(method, path, body).await?)
    }
}

pub(crate) fn is_marked(claim: &Value) -> bool {
    claim["metadata"]["annotations"][ENROLLED_ANNOTATION].is_string()
}
