//! Generates the Prometheus configuration that scrapes a deployment.

use std::path::Path;

use anyhow::Result;
use grpc::auth::Secret;

use crate::Deployment;
use crate::secure::{METRICS_TOKEN, write_private};

impl Deployment {
    pub(crate) fn write_prometheus_files(&self, directory: &Path) -> Result<()> {
        let token = Secret::read(&directory.join("secret"))?.metrics_token();
        write_private(&directory.join(METRICS_TOKEN), &format!("{token}\n"))?;
        let tls = "    scheme: https\n    tls_config: { ca_file: ca.pem }\n";
        let job = |role: &str, hosts: &[String], port: u16| {
            let targets = self.select_hosts(hosts).into_iter().map(|it| it.endpoint(port));
            format!(
                "  - job_name: janus-{role}\n{}    \
                 authorization: {{ credentials_file: {METRICS_TOKEN} }}\n    \
                 static_configs:\n      - targets: {}\n        labels: {{ cluster: {:?} }}\n",
                if self.secure { tls } else { "" },
                serde_json::Value::from_iter(targets),
                self.cluster_id
            )
        };
        let text = format!(
            "# `janus deploy` writes this file. Copy it with the files that it names, and list it under\n\
             # scrape_config_files in the configuration of Prometheus.\nscrape_configs:\n{}{}",
            job("broker", &self.broker_hosts, 9404),
            job("controller", &self.controller_hosts, 9405)
        );
        write_private(&directory.join("prometheus.yml"), &text)
    }
}
