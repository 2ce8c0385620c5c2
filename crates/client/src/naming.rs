//! Service discovery: names of services with their addresses, in the format of etcd's resolver for Go's gRPC clients.

use crate::pb::event::EventType;
use crate::{Kv, Result, Watcher};
use serde_json::{Value, json};

/// An address of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Host and port.
    pub address: String,
    /// Additional data for clients, as any JSON value; `null` for none.
    pub metadata: Value,
}

/// A change of the endpoints of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// An endpoint was added or replaced.
    Added {
        /// The key of the endpoint.
        key: String,
        /// The endpoint.
        endpoint: Endpoint,
    },
    /// An endpoint was removed.
    Removed {
        /// The key of the endpoint.
        key: String,
    },
}

/// The endpoints of a service.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::naming::Service;
///
/// let lease = client.grant(10).await?.id;
/// let printers = Service::new(client, "printers");
/// // The endpoint is removed when the lease expires.
/// printers.add("first", "10.0.0.1:631", lease).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Service<K> {
    store: K,
    prefix: String,
}

impl Endpoint {
    /// Returns an endpoint without additional data.
    pub fn new(address: impl Into<String>) -> Endpoint {
        Endpoint { address: address.into(), metadata: Value::Null }
    }

    fn encode(&self) -> String {
        // Compat: Go's resolver reads the operation from the field `Op`; 0 adds an endpoint.
        json!({"Op": 0, "Addr": self.address, "Metadata": self.metadata}).to_string()
    }

    /// Returns `None` if the value is not a JSON object with an address.
    fn decode(value: &[u8]) -> Option<Endpoint> {
        let value: Value = serde_json::from_slice(value).ok()?;
        let address = value["Addr"].as_str()?;
        Some(Endpoint { address: address.to_owned(), metadata: value["Metadata"].clone() })
    }
}

impl From<&str> for Endpoint {
    fn from(address: &str) -> Endpoint {
        Endpoint::new(address)
    }
}

impl<K: Kv> Service<K> {
    /// Returns the service with this name.
    pub fn new(store: K, name: &str) -> Service<K> {
        Service { store, prefix: format!("{name}/") }
    }

    fn strip_prefix(&self, key: &[u8]) -> String {
        let key = String::from_utf8_lossy(key);
        key.strip_prefix(&self.prefix).unwrap_or(&key).to_owned()
    }

    /// Adds or replaces the endpoint with this key. It is removed when the lease expires; 0 means no lease.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn add(&self, key: &str, endpoint: impl Into<Endpoint>, lease: i64) -> Result<()> {
        let key = format!("{}{key}", self.prefix);
        self.store.put(key, endpoint.into().encode()).lease(lease).await.map(drop)
    }

    /// Removes an endpoint.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn remove(&self, key: &str) -> Result<()> {
        self.store.delete(format!("{}{key}", self.prefix)).await.map(drop)
    }

    /// Returns all endpoints with their keys, and the revision of the read. Values that are not endpoints are skipped.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn list(&self) -> Result<(Vec<(String, Endpoint)>, i64)> {
        let response = self.store.get(&*self.prefix).prefix().await?;
        let revision = response.header.unwrap_or_default().revision;
        let endpoints = response
            .kvs
            .iter()
            .filter_map(|kv| Some((self.strip_prefix(&kv.key), Endpoint::decode(&kv.value)?)));
        Ok((endpoints.collect(), revision))
    }

    /// Watches the changes after a revision.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn updates(&self, revision: i64) -> Result<Updates<K>> {
        let watcher = self.store.watch(&*self.prefix).prefix().revision(revision + 1).await?;
        Ok(Updates { service: self.clone(), watcher })
    }
}

/// The changes of a service's endpoints, in order.
#[derive(Debug)]
pub struct Updates<K> {
    service: Service<K>,
    watcher: Watcher,
}

impl<K: Kv> Updates<K> {
    /// Waits for the next changes. Values that are not endpoints are skipped.
    ///
    /// # Errors
    /// The errors of the watch.
    pub async fn next(&mut self) -> Result<Vec<Update>> {
        loop {
            let response = self.watcher.next().await?;
            let updates = response.events.iter().filter_map(|event| {
                let kv = event.kv.as_ref()?;
                let key = self.service.strip_prefix(&kv.key);
                if event.r#type() == EventType::Delete {
                    return Some(Update::Removed { key });
                }
                let endpoint = Endpoint::decode(&kv.value)?;
                Some(Update::Added { key, endpoint })
            });
            let updates: Vec<Update> = updates.collect();
            if !updates.is_empty() {
                return Ok(updates);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, millis};
    use fake_server::FakeServer;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn values_that_are_not_endpoints_are_skipped() {
        let server = FakeServer::default();
        let service = Service::new(connect(&server), "printers");
        service.add("a", "a.test:1", 0).await.expect("the server responds");
        let (all, revision) = service.list().await.expect("all values are endpoints");
        assert_eq!(all, [("a".to_owned(), Endpoint::new("a.test:1"))]);
        // These changes happen before the watch starts.
        server.put("printers/b", "no endpoint");
        server.put("printers-2/c", r#"{"Addr": "of another service"}"#);
        server.put("printers/d", r#"{"Op": 0, "Addr": "d.test:1", "Metadata": {"paper": "A3"}}"#);
        let mut updates = service.updates(revision).await.expect("the server responds");
        let endpoint =
            Endpoint { address: "d.test:1".to_owned(), metadata: json!({"paper": "A3"}) };
        let next = async |updates: &mut Updates<_>| {
            let next = timeout(millis(1000), updates.next()).await.expect("there is an update");
            next.expect("the watch continues")
        };
        assert_eq!(next(&mut updates).await, [Update::Added { key: "d".to_owned(), endpoint }]);
        service.remove("a").await.expect("the server responds");
        assert_eq!(next(&mut updates).await, [Update::Removed { key: "a".to_owned() }]);
        let (all, _) = service.list().await.expect("other values are skipped");
        assert_eq!(all.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>(), ["d"]);
    }
}
