//! Lists and exports the devices, and finds one by address or host name, now or at a given time.

use super::tools::{download, pieces};
use crate::host::Host;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::devices::DeviceList;
use crate::view::fields::{FieldError, Fields};
use crate::view::{self, Search, devices};
use futures_util::{StreamExt as _, stream};
use ha_config::time_text::{self, TimeZone};
use ha_core::base::network::{Network, address_and_prefix, typed_client};
use ha_os::dns;
use ha_proto::control::{
    DevicesRequest, JournalDevices, JournalRequest, SessionsRequest, StatusReply, StatusRequest,
    WhereisRequest,
};
use http::StatusCode;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;
use tonic::{Code, Status};

/// The number of sessions per page.
const SESSIONS: u32 = 100;
/// The number of devices in an export, which is the most that the API returns.
const EXPORT_MAX: u32 = 50_000;
/// How long a page and an export wait for names from DNS.
const PAGE_NAMES_WITHIN: Duration = Duration::from_millis(300);
const EXPORT_NAMES_WITHIN: Duration = Duration::from_secs(10);
const UNKNOWN_ZONE: &str = "This node does not know your browser's time zone. Search with `ha-cli whereis ADDRESS --at TIME` instead.";

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame("Clients", "/clients");
    let status = request.caller.client().status(StatusRequest {}).await;
    let status = status.map(tonic::Response::into_inner).unwrap_or_default();
    if !request.form.get("cut").is_empty() {
        return show_cut_jobs(request, &status).await;
    }
    // A search still finds the history of earlier frontends.
    if request.form.get("client").is_empty() && status.failover_only {
        let page = view::clients_of_active_server(frame, &status);
        return Ok(response::page(StatusCode::OK, page));
    }
    let mut errors = Vec::new();
    let search = match criteria(request).await {
        Ok(search) => match fetch(request, search).await {
            Ok(search) => Some(search),
            // Every user may see the page, but not every user may read the history.
            Err(error) if error.code() == Code::Unauthenticated => return Err(error),
            Err(error) => {
                errors.push(FieldError::new("", error.message()));
                None
            }
        },
        Err(error) => {
            errors.push(error);
            None
        }
    };

    let fields = Fields {
        values: request.form,
        errors: &errors,
    };
    let page = view::clients(
        frame,
        fields,
        &status,
        search.as_ref(),
        request.host.wall().0,
    );
    Ok(response::page(StatusCode::OK, page))
}

/// Exports all pages of the list.
pub async fn csv(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let search = criteria(request).await;
    let search = search.map_err(|error| Status::invalid_argument(error.message))?;
    if !search.address.is_empty() {
        return Err(Status::invalid_argument(
            "Only a list can be exported. Enter a subnet instead of one device.",
        ));
    }
    let mut list = fetch_devices(request, &search, 0, EXPORT_MAX).await?;
    let count = list.found.devices.len() as u64;
    if count < list.found.total {
        return Err(Status::failed_precondition(format!(
            "An export can have at most {count} devices. Filter the list by subnet or by server."
        )));
    }
    // The headers go first, because the tunnel of `ha-cli ui` waits only a few seconds for them.
    let host = request.host.clone();
    let file = async move {
        add_names(&*host, &mut list, EXPORT_NAMES_WITHIN).await;
        pieces(devices::csv(&list).into_bytes())
    };
    Ok(download("clients.csv", stream::once(file).flatten()))
}

async fn show_cut_jobs(
    request: &PageRequest<'_>,
    status: &StatusReply,
) -> Result<HttpResponse, Status> {
    let query = JournalRequest {
        cut: true,
        ..JournalRequest::default()
    };
    let found = match request.caller.client().journal(query).await {
        Err(error) if error.code() == Code::Unauthenticated => return Err(error),
        found => found.map(|reply| reply.into_inner().cut_jobs),
    };
    let frame = request.caller.frame("Cut jobs", "/clients");
    let page = view::cut_jobs(frame, status, found.as_deref().map_err(Status::message));
    Ok(response::page(StatusCode::OK, page))
}

async fn criteria(request: &PageRequest<'_>) -> Result<Search, FieldError> {
    let client = &typed_client(request.form.get("client"));
    let at = request.form.get("at");
    let mut search = Search::default();
    if dns::is_host_name(client) {
        let unresolved = |error| {
            FieldError::new(
                "client",
                format!("Cannot resolve {client}: {error}. Use its IP address."),
            )
        };
        let (address, others) = dns::look_up(client).await.map_err(unresolved)?;
        (search.address, search.other_addresses) = (address.to_string(), others);
    } else if client.parse::<IpAddr>().is_ok() {
        client.clone_into(&mut search.address);
    } else if let Some(network) = subnet(client).filter(|_| at.is_empty()) {
        search.network = Some(network);
    } else if !client.is_empty() || !at.is_empty() {
        return Err(FieldError::new(
            "client",
            "Enter an IP address or a host name.",
        ));
    }
    search.at_ms = past_time(request, "at")?.map(|period| *period.end());
    // In a request, 0 means no limit.
    search.absent_since_ms = past_time(request, "since")?.map(|period| *period.start().max(&1));
    if search.absent_since_ms.is_some() && !search.address.is_empty() {
        return Err(FieldError::new(
            "since",
            "This filter applies only to a list. Clear it, or enter a subnet instead of one device.",
        ));
    }
    Ok(search)
}

/// Reads the day, minute or second that a field names. `None`: the field is empty.
fn past_time(
    request: &PageRequest<'_>,
    field: &str,
) -> Result<Option<RangeInclusive<u64>>, FieldError> {
    let text = request.form.get(field);
    if text.is_empty() {
        return Ok(None);
    }
    let zone = match request.form.get("zone") {
        "" => TimeZone::UTC,
        name => ha_config::zone::named(name).ok_or_else(|| FieldError::new(field, UNKNOWN_ZONE))?,
    };
    let period = time_text::past(text, &zone, request.host.wall().0);
    period
        .map(Some)
        .map_err(|error| FieldError::new(field, format!("Invalid time: {error}.")))
}

/// Reads a network, or the first one to three numbers of an IPv4 address.
fn subnet(text: &str) -> Option<Network> {
    if let Ok((address, Some(prefix))) = address_and_prefix(text) {
        return Some(Network::of(address, prefix));
    }
    let numbers = text.trim_end_matches(['.', '*']);
    let (zeros, prefix) = match numbers.split('.').count() {
        1 => ("0.0.0", 8),
        2 => ("0.0", 16),
        _ => ("0", 24),
    };
    format!("{numbers}.{zeros}/{prefix}").parse().ok()
}

async fn fetch(request: &PageRequest<'_>, mut search: Search) -> Result<Search, Status> {
    let (mut api, client) = (request.caller.client(), search.address.clone());
    if client.is_empty() {
        let offset = devices::offset(request.form);
        let mut list = fetch_devices(request, &search, offset, devices::PAGE_SIZE).await?;
        add_names(&**request.host, &mut list, PAGE_NAMES_WITHIN).await;
        search.devices = Some(list);
        return Ok(search);
    }
    let open = SessionsRequest {
        client: client.clone(),
        limit: SESSIONS,
        ..SessionsRequest::default()
    };
    search.open = api.sessions(open).await?.into_inner();
    search.assigned = Some(
        api.whereis(WhereisRequest {
            client: client.clone(),
        })
        .await?
        .into_inner(),
    );
    // Fetched only on request, because each lookup is recorded as an event.
    if search.at_ms.is_some() || !request.form.get("history").is_empty() {
        let past = JournalRequest {
            client,
            until_ms: search.at_ms.unwrap_or(0),
            limit: SESSIONS,
            ..JournalRequest::default()
        };
        search.past = Some(match api.journal(past).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(error) if error.code() == Code::Unauthenticated => return Err(error),
            Err(error) => Err(error.message().to_owned()),
        });
    }
    Ok(search)
}

async fn fetch_devices(
    request: &PageRequest<'_>,
    search: &Search,
    offset: u32,
    limit: u32,
) -> Result<DeviceList, Status> {
    let mut api = request.caller.client();
    let network = search.network.map_or_default(|network| network.to_string());
    let server = request.form.get("server").to_owned();
    let absent_since_ms = search.absent_since_ms;
    // Fetched only on request, because each lookup is recorded as an event.
    let has_contacts = absent_since_ms.is_some() || !request.form.get("contacts").is_empty();
    let found = if has_contacts {
        let query = JournalRequest {
            client: network,
            server,
            limit,
            devices: Some(JournalDevices {
                offset,
                absent_since_ms: absent_since_ms.unwrap_or(0),
            }),
            ..JournalRequest::default()
        };
        let reply = api.journal(query).await?.into_inner();
        reply.devices.ok_or_else(|| {
            Status::failed_precondition(
                "Last contacts are unknown, because the VIP owner runs an older release.",
            )
        })?
    } else {
        let query = DevicesRequest {
            network,
            server,
            offset,
            limit,
        };
        api.devices(query).await?.into_inner()
    };
    Ok(DeviceList {
        found,
        has_contacts,
        absent_since_ms,
        ..DeviceList::default()
    })
}

async fn add_names(host: &dyn Host, list: &mut DeviceList, within: Duration) {
    let devices = list.found.devices.iter();
    let addresses = Vec::from_iter(devices.filter_map(|device| device.client.parse().ok()));
    list.names = host.reverse_dns().names(&addresses, within).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_an_address_is_a_subnet() {
        for (text, network) in [
            ("10", "10.0.0.0/8"),
            ("10.2.*", "10.2.0.0/16"),
            ("10.0.7.", "10.0.7.0/24"),
            ("10.0.7.9/22", "10.0.4.0/22"),
            ("fd00::/64", "fd00::/64"),
        ] {
            assert_eq!(subnet(text).unwrap().to_string(), network);
        }
        for text in ["", "10.0.7.300", "10.300", "10.0.0.0/33", "<b>"] {
            assert_eq!(subnet(text), None, "{text}");
        }
    }
}
