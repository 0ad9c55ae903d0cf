//! The addresses and the configuration of the simulated print site.

use serde_json::json;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use crate::demo::topology::NODES;

pub(super) const PRINTERS: u8 = 12;
/// The directory that an agent creates in its `data_dir` to restart its sign-in server.
pub(super) const RESTART_REQUEST: &str = "restart-sign-in";
const VIRTUAL_IP_HOST: u8 = 100;
/// The printers have the addresses .201 to .212.
const FIRST_PRINTER_HOST: u8 = 201;

/// A /24 network of loopback addresses, and the ports that are used in it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    network: [u8; 3],
    agent_port: u16,
    pub(super) sign_in_port: u16,
    pub(super) print_port: u16,
}

impl Layout {
    /// Chooses a network, with the usual ports where they are free.
    pub(super) fn choose() -> io::Result<Layout> {
        // The process ID makes it unlikely that another demo has the same network.
        let id = std::process::id();
        let network = [127, 1 + (id >> 8) as u8 % 250, id as u8];
        let [a, b, c] = network;
        let first = Ipv4Addr::new(a, b, c, 1);
        // A program that listens on all addresses also occupies its port here.
        let listen = |usual: u16| {
            TcpListener::bind((first, usual)).or_else(|_| TcpListener::bind((first, 0)))
        };
        let held = [listen(7400)?, listen(5022)?, listen(9100)?];
        let port = |index: usize| held[index].local_addr().map(|at| at.port());
        Ok(Layout {
            network,
            agent_port: port(0)?,
            sign_in_port: port(1)?,
            print_port: port(2)?,
        })
    }

    fn host(&self, host: u8) -> IpAddr {
        let [a, b, c] = self.network;
        IpAddr::from([a, b, c, host])
    }

    pub(super) fn virtual_ip(&self) -> IpAddr {
        self.host(VIRTUAL_IP_HOST)
    }

    pub(super) fn server(&self, index: usize) -> IpAddr {
        self.host(1 + index as u8)
    }

    pub(super) fn printer(&self, index: u8) -> IpAddr {
        self.host(FIRST_PRINTER_HOST + index)
    }

    pub(super) fn agents(&self) -> Vec<SocketAddr> {
        let agent = |index: usize| SocketAddr::new(self.server(index), self.agent_port);
        (0..NODES.len()).map(agent).collect()
    }

    /// The label gives a node its servers when it joins. Servers that were listed by name would be
    /// reported as failed until then. No service manager knows the simulated sign-in server, so the
    /// agent's action asks the demo for the restart.
    pub(super) fn agent_lines(&self, data_dir: &Path) -> String {
        let request = data_dir.join(RESTART_REQUEST);
        let command = if ha_os::WINDOWS {
            let system = std::env::var("SystemRoot").unwrap_or_default();
            json!([
                format!(r"{system}\System32\cmd.exe"),
                "/c",
                "mkdir",
                request
            ])
        } else {
            json!(["/bin/mkdir", request])
        };
        let port = self.sign_in_port;
        format!(
            "labels = [\"print\"]\n[[action]]\nname = \"sign-in\"\ncommand = {command}\nports = [{port}]\nrepair = true\n"
        )
    }

    /// The timing is that of virtual machines. The checks are quicker than a vendor's, and there is
    /// no warm-up, so that the user does not wait.
    pub(super) fn cluster_toml(&self) -> String {
        let mut text = format!(
            r#"[cluster]
name = "demo"
timing = "wan"

[[virtual_ip]]
name = "printers"
address = "{}/24"
"#,
            self.virtual_ip()
        );
        for (name, service, application, port) in [
            (
                "sign-in",
                "Printer sign-in",
                "Sign-in server",
                self.sign_in_port,
            ),
            ("printing", "Printing", "Print spooler", self.print_port),
        ] {
            text += &format!(
                r#"
[[frontend]]
name = "{name}"
display_name = "{service}"
virtual_ip = "printers"
listeners = [{port}]
backend = "{name}"

[[backend]]
name = "{name}"
display_name = "{application}"
persistence = {{ by = "client-ip", expire = "30m", table = "printers" }}
check = {{ tcp = {port}, inter = "1s", fall = 3, rise = 2 }}

[[backend.server]]
name = "server"
label = "print"
"#
            );
        }
        text
    }
}
