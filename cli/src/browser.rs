//! Gives the user's browser a local address for the web UI, and opens it.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpListener;

use crate::exit::{Exit, Failure};
use crate::output::note;

/// Cookies are shared by all ports of an address, so each tunnel gets its own loopback address
/// where possible. An explicit port uses 127.0.0.1, where `ssh -L` expects it.
pub(crate) async fn listen(port: u16) -> Result<TcpListener, Failure> {
    if port == 0 {
        let [a, b, c] = ha_trust::random::<3>().map_err(io::Error::other)?;
        let own = Ipv4Addr::new(127, a, b, c.clamp(1, 254));
        if let Ok(listener) = TcpListener::bind(SocketAddr::from((own, 0))).await {
            return Ok(listener);
        }
    }
    let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    bound.map_err(|error| {
        Failure::new(
            Exit::Usage,
            format!("cannot listen on port {port}: {error}"),
        )
        .remedy("choose another port with --port, or omit it")
    })
}

/// Opens the link in the default browser. Command lines are visible to all local users, so the
/// browser gets a private file that redirects to the link.
pub(crate) fn open(link: &str) -> Option<tempfile::TempPath> {
    let file = tempfile::Builder::new()
        .prefix("ha-ui-")
        .suffix(".html")
        .tempfile();
    let redirect_file = file.and_then(|mut file| {
        let page = format!("<meta http-equiv=\"refresh\" content=\"0;url={link}\">");
        file.write_all(page.as_bytes())?;
        // Windows lets few programs read a file that is open for writing.
        Ok(file.into_temp_path())
    });
    let Ok(redirect_file) = redirect_file else {
        note("cannot write a temporary file for the browser: open the link manually");
        return None;
    };
    if ha_os::desktop::open_in_browser(&redirect_file).is_err() {
        note("cannot start a browser: open the link manually");
    }
    Some(redirect_file)
}
