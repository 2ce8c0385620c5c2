//! A deployment, as work for the controllers and the scheduler. Its pods need a [`Kubelet`](crate::Kubelet).

use crate::{Api, wait_until};
use serde_json::{Value, json};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const NAMESPACE: &str = "/api/v1/namespaces/default";
const PODS: usize = 20;

fn template(image: &str) -> Value {
    let spec = json!({"containers": [{"name": "web", "image": image}]});
    json!({"metadata": {"labels": {"app": "web"}}, "spec": spec})
}

/// Creates the deployment, and waits for its pods.
pub async fn deploy(api: &Api) {
    create(api, PODS).await;
    wait_for_pods(api, "first").await;
}

/// Creates the deployment.
pub async fn create(api: &Api, pods: usize) {
    let deployment = json!({"metadata": {"name": "web"}, "spec": {
        "replicas": pods,
        "selector": {"matchLabels": {"app": "web"}},
        "template": template("first"),
    }});
    api.send("POST", DEPLOYMENTS, &deployment).await.expect("the deployment is valid");
}

/// Starts a rolling update.
pub async fn set_image(api: &Api, image: &str) {
    let patch = json!({"spec": {"template": template(image)}});
    api.send("PATCH", &format!("{DEPLOYMENTS}/web"), &patch).await.expect("the patch succeeds");
}

/// Waits for the end of a rolling update.
pub async fn wait_for_pods(api: &Api, image: &str) {
    let is_current = |pod: &Value| {
        pod["spec"]["containers"][0]["image"] == image && pod["status"]["phase"] == "Running"
    };
    wait_until(&format!("all pods run the {image} image"), async || {
        let pods = api.list(&format!("{NAMESPACE}/pods")).await.unwrap_or_default();
        pods.len() == PODS && pods.iter().all(is_current)
    })
    .await;
}

/// Waits until the controller reports all pods as updated and available. This is cheaper than a list of many pods.
pub async fn wait_for_status(api: &Api) {
    wait_until("the deployment is complete", async || {
        api.get(&format!("{DEPLOYMENTS}/web")).await.is_ok_and(|web| {
            let is_complete = |count: &&str| web["status"][count] == web["spec"]["replicas"];
            web["status"]["observedGeneration"] == web["metadata"]["generation"]
                && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(is_complete)
        })
    })
    .await;
}
