//! A client that keeps a copy of a collection, as the informers of controllers do. It lists again only if the API server
//! rejects its resource version.

use crate::api::Result;
use crate::{Api, POLL_INTERVAL, items, name, text, wait_until};
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The resource version of each object, by its name.
type Versions = BTreeMap<String, String>;

/// The copy of a collection. It is updated until this is dropped.
pub struct Informer {
    path: &'static str,
    copy: watch::Receiver<Versions>,
    _task: JoinSet<()>,
}

impl Informer {
    /// Starts to follow the collection at `path`.
    #[must_use]
    pub fn start(api: &Api, path: &'static str) -> Self {
        let (api, (sender, copy), mut task) =
            (api.with_own_connection(), watch::channel(Versions::new()), JoinSet::new());
        task.spawn(async move {
            let mut version = None;
            loop {
                // The API server may be restarting.
                let _ = follow(&api, path, &mut version, &sender).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Self { path, copy, _task: task }
    }

    /// Waits until the copy equals a list from the store. Only a list with an exact version bypasses the API server's cache.
    pub async fn wait_until_equal(&self, api: &Api) -> Versions {
        let is_equal = async || -> Result<bool> {
            let newest = api.get(&format!("{}?limit=1", self.path)).await?;
            let version = text(&newest["metadata"]["resourceVersion"]);
            let exact =
                format!("{}?resourceVersion={version}&resourceVersionMatch=Exact", self.path);
            Ok(versions(&api.get(&exact).await?) == *self.copy.borrow())
        };
        wait_until(&format!("the copy of {} is right", self.path), async || {
            is_equal().await.unwrap_or(false)
        })
        .await;
        self.copy.borrow().clone()
    }
}

fn entry(object: &Value) -> (String, String) {
    (name(object).to_owned(), text(&object["metadata"]["resourceVersion"]).to_owned())
}

fn versions(list: &Value) -> Versions {
    items(&list["items"]).iter().map(entry).collect()
}

async fn follow(
    api: &Api,
    path: &str,
    version: &mut Option<String>,
    copy: &watch::Sender<Versions>,
) -> Result<()> {
    let start = match version {
        Some(known) => known,
        None => {
            let list = api.get(path).await?;
            copy.send_replace(versions(&list));
            version.insert(text(&list["metadata"]["resourceVersion"]).to_owned())
        }
    };
    let mut events = api
        .open("GET", &format!("{path}?watch=true&resourceVersion={start}"), &Value::Null)
        .await?;
    let mut buffer = Vec::new();
    while let Some(frame) = events.frame().await {
        buffer.extend(frame?.into_data().unwrap_or_default());
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(buffer.drain(..=end).as_slice())?;
            if event["type"] == "ERROR" {
                version.take_if(|_| event["object"]["code"] == 410);
                return Ok(());
            }
            let (name, changed) = entry(&event["object"]);
            *version = Some(changed.clone());
            copy.send_modify(|copy| match event["type"] == "DELETED" {
                true => drop(copy.remove(&name)),
                false => drop(copy.insert(name, changed)),
            });
        }
    }
    Ok(())
}
