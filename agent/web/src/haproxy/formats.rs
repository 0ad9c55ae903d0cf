//! Formats statistics and process information as CSV, typed output and JSON.
//!
//! Clients split HAProxy's CSV at each comma, so these rows need no CSV writer, which would quote.

use super::columns::COLUMNS;
use super::info::{FIELDS, Process};
use super::rows::{Kind, Row};
use super::value::Value;
use std::fmt::Write as _;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    /// CSV for statistics, and one field per line for process information.
    #[default]
    Plain,
    Typed,
    Json,
    /// The schema of the JSON format.
    Schema,
}

/// Formats the statistics table, which may be empty.
pub(super) fn table(rows: &[Row<'_>], format: Format, describe: bool) -> String {
    match format {
        Format::Plain => csv(rows),
        Format::Typed => typed(rows, describe),
        Format::Json => json(rows),
        Format::Schema => schema(),
    }
}

/// Formats the output of `show info`.
pub(super) fn process(process: &Process, format: Format, describe: bool) -> String {
    let mut out = String::new();
    if format == Format::Schema {
        return schema();
    }
    for (n, field) in FIELDS.iter().enumerate() {
        let (position, name, value) = (field.position, field.name, (field.of)(process));
        let description = described(name, field.metric, describe);
        // Writing to a string cannot fail.
        let _ = match format {
            Format::Typed => writeln!(
                out,
                "{position}.{name}.1:{}:{}:{value}{description}",
                field.tags,
                value.kind()
            ),
            Format::Json => {
                let field = json_field(position, name, field.tags, &value);
                write!(out, "{}{{{field}}}", if n == 0 { "[" } else { "," })
            }
            _ => writeln!(out, "{name}: {value}{description}"),
        };
    }
    if format == Format::Json {
        out.push_str("]\n");
    }
    out
}

/// Returns the description suffix of a field if `describe` is set.
pub(super) fn described(name: &str, metric: &str, describe: bool) -> String {
    if !describe {
        return String::new();
    }
    let words = if metric.is_empty() { name } else { metric };
    format!(":\"{}\"", words.replace('_', " "))
}

fn csv(rows: &[Row<'_>]) -> String {
    let mut out = "# ".to_owned();
    for column in COLUMNS {
        let _ = write!(out, "{},", column.name);
    }
    // The dash ends the fixed columns.
    out.push_str("-,\n");
    for row in rows {
        for column in COLUMNS {
            let _ = write!(out, "{},", column.of(row));
        }
        out.push_str("-,\n");
    }
    out
}

/// Returns the non-empty fields of a row with their numbers.
fn fields<'a>(
    row: &Row<'a>,
) -> impl Iterator<Item = (usize, &'static str, &'static str, Value<'a>)> {
    let (row, kind) = (row.clone(), row.kind);
    let all = COLUMNS.iter().enumerate();
    all.map(move |(n, c)| (n, c.name, c.tags(kind), c.of(&row)))
        .filter(|(.., value)| *value != Value::Empty)
}

fn typed(rows: &[Row<'_>], describe: bool) -> String {
    let mut out = String::new();
    for row in rows {
        let (letter, iid, sid) = (row.kind.letter(), row.iid, row.sid());
        for (n, name, tags, value) in fields(row) {
            let description = described(name, COLUMNS[n].metric, describe);
            let kind = value.kind();
            let _ = writeln!(
                out,
                "{letter}.{iid}.{sid}.{n}.{name}.1:{tags}:{kind}:{value}{description}"
            );
        }
    }
    out
}

fn json(rows: &[Row<'_>]) -> String {
    let one = |row: &Row<'_>| {
        let object = match row.kind {
            Kind::Frontend => "Frontend",
            Kind::Backend => "Backend",
            Kind::Server => "Server",
        };
        let (iid, sid) = (row.iid, row.sid());
        let fields = fields(row).map(|(n, name, tags, value)| {
            let field = json_field(n as u32, name, tags, &value);
            format!("{{\"objType\":\"{object}\",\"proxyId\":{iid},\"id\":{sid},{field}}}")
        });
        format!("[{}]", fields.collect::<Vec<_>>().join(","))
    };
    let rows: Vec<String> = rows.iter().map(one).collect();
    format!("[{}]\n", rows.join(","))
}

fn json_field(position: u32, name: &str, tags: &str, value: &Value<'_>) -> String {
    let mut letters = tags.chars();
    let origin = match letters.next() {
        Some('S') => "Status",
        Some('K') => "Key",
        Some('C') => "Config",
        Some('P') => "Product",
        _ => "Metric",
    };
    let nature = match letters.next() {
        Some('L') => "Limit",
        Some('M') => "Max",
        Some('R') => "Rate",
        Some('C') => "Counter",
        Some('D') => "Duration",
        Some('A') => "Age",
        Some('N') => "Name",
        Some('O') => "Output",
        Some('a') => "Avg",
        _ => "Gauge",
    };
    let scope = match letters.next() {
        Some('S') => "Service",
        _ => "Process",
    };
    let kind = value.kind();
    let value = match value {
        // `Value::text` removes quotes and control characters, but not backslashes.
        Value::Text(text) => format!("\"{}\"", text.replace('\\', "\\\\")),
        number => number.to_string(),
    };
    format!(
        "\"field\":{{\"pos\":{position},\"name\":\"{name}\"}},\"processNum\":1,\"tags\":{{\"origin\":\"{origin}\",\"nature\":\"{nature}\",\"scope\":\"{scope}\"}},\"value\":{{\"type\":\"{kind}\",\"value\":{value}}}"
    )
}

fn schema() -> String {
    include_str!("schema.json").replace(['\n', ' '], "") + "\n"
}

/// Compares the output byte for byte with HAProxy 2.6, for the columns that it has.
#[cfg(test)]
mod tests {
    use super::super::rows::Selection;
    use super::super::testing::reply;
    use super::*;

    const HEAD: &str = "# pxname,svname,qcur,qmax,scur,smax,slim,stot,bin,bout,dreq,dresp,ereq,econ,eresp,wretr,wredis,status,weight,act,bck,chkfail,chkdown,lastchg,downtime,qlimit,pid,iid,sid,throttle,lbtot,tracked,type,rate,rate_lim,rate_max,check_status,check_code,check_duration,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,hrsp_other,hanafail,req_rate,req_rate_max,req_tot,cli_abrt,srv_abrt,comp_in,comp_out,comp_byp,comp_rsp,lastsess,last_chk,last_agt,qtime,ctime,rtime,ttime,agent_status,agent_code,agent_duration,check_desc,agent_desc,check_rise,check_fall,check_health,agent_rise,agent_fall,agent_health,addr,cookie,mode,algo,conn_rate,conn_rate_max,conn_tot,intercepted,dcon,dses,wrew,connect,reuse,cache_lookups,cache_hits,srv_icur,src_ilim,qtime_max,ctime_max,rtime_max,ttime_max,eint,idle_conn_cur,safe_conn_cur,used_conn_cur,need_conn_est,uweight,agg_server_status,agg_server_check_status,agg_check_status,srid,sess_other,h1sess,h2sess,h3sess,req_other,h1req,h2req,h3req,proto,priv_idle_cur,reqbin,reqbout,resbin,resbout,cache_hint_hits,-,";

    /// Rows as captured, except for the used and needed connections, which HAProxy does not count
    /// in mode tcp.
    const ROWS: [&str; 6] = [
        "auth,FRONTEND,,,3,3,2000,3,0,0,0,0,0,,,,,OPEN,,,,,,,,,1,2,0,,,,0,3,0,3,,,,,,,,,,,0,0,0,,,0,0,0,0,,,,,,,,,,,,,,,,,,,,,tcp,,3,3,3,,0,0,0,,,,,,,,,,,0,,,,,,,,,",
        "best,primary-1,0,0,0,0,,0,0,0,,0,,0,0,0,0,UP,1,1,0,1,1,2,1,,1,3,1,,0,,2,0,,0,L4OK,,0,,,,,,,,,,,0,0,,,,,-1,,,0,0,0,0,,,,Layer4 check passed,,2,3,4,,,,127.0.0.1:25101,,tcp,,,,,,,,0,0,0,,,0,,0,0,0,0,0,0,0,0,0,1,,,,",
        "best,primary-2,0,0,3,3,,3,0,0,,0,,0,0,0,0,UP,2,1,0,0,0,3,0,,1,3,2,,1,,2,3,,3,L4OK,,0,,,,,,,,,,,0,0,,,,,0,,,0,0,0,0,,,,Layer4 check passed,,2,3,4,,,,127.0.0.1:25102,,tcp,,,,,,,,0,3,0,,,0,,0,0,0,0,0,0,0,3,3,2,,,,",
        "best,dead,0,0,0,0,,0,0,0,,0,,0,0,0,0,DOWN,1,0,1,1,1,2,2,,1,3,3,,0,,2,0,,0,L4CON,,0,,,,,,,,,,,0,0,,,,,-1,Connection refused,,0,0,0,0,,,,Layer4 connection problem,,2,2,0,,,,127.0.0.1:25103,,tcp,,,,,,,,0,0,0,,,0,,0,0,0,0,0,0,0,0,0,1,,,,",
        "best,plain,0,0,0,0,,0,0,0,,0,,0,0,0,0,no check,1,0,1,,,3,,,1,3,4,,0,,2,0,,0,,,,,,,,,,,,,,0,0,,,,,-1,,,0,0,0,0,,,,,,,,,,,,127.0.0.1:25104,,tcp,,,,,,,,0,0,0,,,0,,0,0,0,0,0,0,0,0,0,1,,,,",
        "best,BACKEND,0,0,3,3,200,3,0,0,0,0,,0,0,0,0,UP,3,2,1,,0,3,0,,1,3,0,,1,,1,3,,3,,,,,,,,,,,,,,0,0,0,0,0,0,0,,,0,0,0,0,,,,,,,,,,,,,,tcp,roundrobin,,,,,,,0,3,0,,,,,0,0,0,0,0,,,,,3,0,0,0,",
    ];

    #[test]
    fn csv_is_haproxys_byte_for_byte() {
        let reply = reply();
        let text = table(&Selection::default().of(&reply), Format::Plain, false);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], HEAD);
        assert_eq!(COLUMNS.len(), 119);
        for (ours, theirs) in lines[1..].iter().zip(ROWS) {
            let known = ours.split_inclusive(',').take(103).collect::<String>();
            assert_eq!(known, theirs);
            assert!(ours.ends_with(",-,"), "{ours}");
            // Tools compare the field counts of the header and the rows.
            assert_eq!(ours.matches(',').count(), HEAD.matches(',').count());
        }
        assert_eq!(lines.len(), 1 + ROWS.len());
        assert!(text.ends_with('\n'));
    }

    #[test]
    fn check_fields_are_empty_in_maintenance() {
        let mut reply = reply();
        let server = &mut reply.backends[0].servers[0];
        (server.status, server.admin) = ("MAINT".into(), "maint".into());
        let rows = Selection::default().of(&reply);
        let value = |name| super::super::columns::column(name).of(&rows[1]).to_string();
        for name in [
            "check_status",
            "last_chk",
            "check_rise",
            "check_health",
            "check_desc",
        ] {
            assert_eq!(value(name), "", "{name}");
        }
        assert_eq!(
            (value("chkfail"), value("downtime")),
            ("1".into(), "1".into())
        );
    }

    #[test]
    fn typed_and_json_are_haproxys_too() {
        let reply = reply();
        let rows = Selection::default().of(&reply);
        let text = table(&rows, Format::Typed, false);
        for line in [
            "F.2.0.0.pxname.1:KNS:str:auth",
            "F.2.0.7.stot.1:MCP:u64:3",
            "S.3.1.19.act.1:SGP:u32:1",
            "S.3.1.55.lastsess.1:MAP:s32:-1",
            "S.3.1.56.last_chk.1:MOP:str:",
            "B.3.0.19.act.1:MGP:u32:2",
            "B.3.0.33.rate.1:MGP:u32:3",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}");
        }
        assert!(!text.contains("qlimit"), "empty fields are omitted");
        let described = table(&rows, Format::Typed, true);
        assert!(described.contains("stot.1:MCP:u64:3:\"sessions total\"\n"));
        let text = table(&rows, Format::Json, false);
        let first = "[[{\"objType\":\"Frontend\",\"proxyId\":2,\"id\":0,\"field\":{\"pos\":0,\"name\":\"pxname\"},\"processNum\":1,\"tags\":{\"origin\":\"Key\",\"nature\":\"Name\",\"scope\":\"Service\"},\"value\":{\"type\":\"str\",\"value\":\"auth\"}},";
        assert!(text.starts_with(first), "{text}");
        let read: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(read.as_array().map(Vec::len), Some(ROWS.len()));
    }

    #[test]
    fn the_process_is_described_as_show_info_does() {
        let info = Process::of(&reply());
        let text = process(&info, Format::Plain, false);
        for line in [
            "Name: HAProxy",
            "Process_num: 1",
            "Pid: 6994",
            "Uptime: 0d 0h00m11s",
            "Uptime_sec: 11",
            "Maxconn: 2000",
            "Hard_maxconn: 2000",
            "CurrConns: 3",
            "node: node-1",
            "Unstoppable Jobs: 0",
            "Start_time_sec: 1797606680",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}");
        }
        // Many parsers split each line at the colon and expect two parts.
        assert!(text.lines().all(|l| l.matches(':').count() == 1), "{text}");
        let typed = process(&info, Format::Typed, false);
        assert!(typed.contains("8.Uptime_sec.1:MDP:u32:11\n"));
        for format in [Format::Json, Format::Schema] {
            let text = process(&info, format, false);
            let _: serde_json::Value = serde_json::from_str(&text).unwrap();
        }
    }
}
