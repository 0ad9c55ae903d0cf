//! Allocates the demo's addresses and ports, and writes its configuration files.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

pub const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
pub const SERVERS: [&str; 3] = ["alpha", "beta", "gamma"];

#[derive(Debug)]
pub struct Topology {
    /// The virtual IP and port that the client connects to.
    pub virtual_address: SocketAddr,
    /// The client's fixed source address.
    pub client: IpAddr,
    pub agents: Vec<SocketAddr>,
    /// The sample servers' sockets, already listening.
    pub servers: Vec<TcpListener>,
}

impl Topology {
    /// Allocates free ports, on a distinct loopback address for each role.
    ///
    /// # Errors
    /// Even 127.0.0.1 has no free port.
    pub fn choose() -> io::Result<Topology> {
        let listeners = |hosts: [u8; 3]| {
            hosts
                .into_iter()
                .map(listen)
                .collect::<io::Result<Vec<_>>>()
        };
        let servers = listeners([11, 12, 13])?;
        // Hold all ports at once so that they are distinct. The agents' ports are released on
        // return.
        let agents = listeners([1, 1, 1])?;
        let virtual_ip = listen(100)?;
        Ok(Topology {
            virtual_address: virtual_ip.local_addr()?,
            client: listen(50)?.local_addr()?.ip(),
            agents: agents
                .iter()
                .map(TcpListener::local_addr)
                .collect::<io::Result<_>>()?,
            servers,
        })
    }

    /// Writes the files and returns the paths of each `agent.toml` and of `cluster.toml`.
    pub fn write(&self, dir: &Path) -> io::Result<(Vec<PathBuf>, PathBuf)> {
        write_files(dir, &self.agents, |_| String::new(), &self.cluster_toml()?)
    }

    fn cluster_toml(&self) -> io::Result<String> {
        let mut text = format!(
            r#"[cluster]
name = "demo"
timing = "lan"

[[virtual_ip]]
name = "demo"
address = "{}/8"

[[frontend]]
name = "web"
virtual_ip = "demo"
listeners = [{}]
backend = "app"

[[backend]]
name = "app"
balance = "roundrobin"
persistence = {{ by = "client-ip", expire = "30m" }}
check = {{ inter = "1s", fall = 3, rise = 2 }}
"#,
            self.virtual_address.ip(),
            self.virtual_address.port()
        );
        for (name, listener) in SERVERS.iter().zip(&self.servers) {
            let address = listener.local_addr()?;
            text.push_str(&format!(
                "\n[[backend.server]]\nname = \"{name}\"\naddress = \"{}\"\nport = {}\n",
                address.ip(),
                address.port()
            ));
        }
        Ok(text)
    }
}

/// Writes the files of agents that listen at `listen`, and returns the paths of each `agent.toml`
/// and of `cluster.toml`.
pub fn write_files(
    dir: &Path,
    listen: &[SocketAddr],
    agent_lines: impl Fn(&Path) -> String,
    cluster_toml: &str,
) -> io::Result<(Vec<PathBuf>, PathBuf)> {
    let mut agents = Vec::new();
    for (name, listen) in NODES.iter().zip(listen) {
        let data = dir.join(name);
        std::fs::create_dir_all(&data)?;
        let path = dir.join(format!("{name}.toml"));
        std::fs::write(
            &path,
            agent_toml(name, &data, *listen) + &agent_lines(&data),
        )?;
        agents.push(path);
    }
    let cluster = dir.join("cluster.toml");
    std::fs::write(&cluster, cluster_toml)?;
    Ok((agents, cluster))
}

/// Listens on 127.0.0.HOST, or on 127.0.0.1 if the system has no other loopback address.
fn listen(host: u8) -> io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), 0))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
}

/// TOML basic strings use JSON's escapes, so any directory name is safe.
fn agent_toml(name: &str, data_dir: &Path, listen: SocketAddr) -> String {
    let data_dir = serde_json::Value::from(data_dir.display().to_string());
    format!(
        "name = \"{name}\"\ndata_dir = {data_dir}\nlisten = \"{listen}\"\nvip = \"bind\"\nrole = \"server\"\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn all_addresses_are_distinct() {
        let topology = Topology::choose().unwrap();
        let mut all: BTreeSet<SocketAddr> = topology.agents.iter().copied().collect();
        all.extend(topology.servers.iter().map(|s| s.local_addr().unwrap()));
        all.insert(topology.virtual_address);
        assert_eq!(all.len(), 7);
    }

    #[test]
    fn config_files_use_the_allocated_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let topology = Topology::choose().unwrap();
        let (agents, cluster) = topology.write(dir.path()).unwrap();
        let agent = std::fs::read_to_string(&agents[1]).unwrap();
        assert!(
            agent.contains("name = \"node-2\"")
                && agent.contains(&format!("listen = \"{}\"", topology.agents[1]))
        );
        let cluster = std::fs::read_to_string(cluster).unwrap();
        assert!(cluster.contains(&format!(
            "listeners = [{}]",
            topology.virtual_address.port()
        )));
        for server in &topology.servers {
            assert!(cluster.contains(&format!("port = {}", server.local_addr().unwrap().port())));
        }
    }
}
