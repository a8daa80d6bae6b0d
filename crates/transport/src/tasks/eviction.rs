//! Warns when Redis evicts keys. To a sender, evicted messages look consumed, so the loss would
//! otherwise go unnoticed.

use std::time::Duration;

use imqueue_common::Level;
use tokio::time::sleep;

use crate::api::log_code::LogCode;
use crate::broker::Broker;
use crate::client::connection::command;
use crate::context::Context;

/// Every process polls every broker and the warning isn't urgent, so checks are infrequent.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until this broker's Redis is lost.
pub(crate) async fn watch(context: &Context, broker: &Broker) {
    let ask = async |section: &str, field: &str| {
        let info = broker
            .execute_one(context, &command("INFO", section))
            .await
            .ok()?;
        info.info_field(field).map(String::from)
    };
    let mut known_count = "0".to_owned();
    while broker.connected(context).await {
        if let Some(count) = ask("stats", "evicted_keys").await
            && count != known_count
            && let Some(policy) = ask("memory", "maxmemory_policy").await
        {
            // Other policies only evict keys with a TTL, and keys that hold messages never have
            // one.
            if policy.starts_with("allkeys") && count != "0" {
                let problem = format!(
                    "Redis has evicted {count} keys since it started, so messages may be lost. \
                     Its maxmemory-policy is {policy}: set it to noeviction"
                );
                context
                    .log
                    .about(broker, Level::Warn, LogCode::KeysEvicted, problem);
            }
            known_count = count;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
