//! `gfs hadoop config`

use std::collections::BTreeMap;

use anyhow::Result;

use crate::args::HadoopConfig;
use crate::connection::session::Session;

type Settings = BTreeMap<String, String>;

pub(crate) async fn print_config(session: &Session, args: &HadoopConfig) -> Result<()> {
    let members = session.fs.admin().leader().await?.members;
    let masters: Vec<&str> = members.iter().filter(|one| one.voter).map(|one| one.address.as_str()).collect();
    let settings = settings(&args.name, &masters);
    session.print_unsorted(&settings, || if args.xml { as_xml(&settings) } else { for_spark(&settings) })
}

/// Both classes are named: Spark misses the jar's service file with `--jars`, and `FileContext` reads none.
fn settings(name: &str, masters: &[&str]) -> Settings {
    Settings::from([
        ("fs.gfs.impl".to_owned(), "io.gfs.hadoop.GfsFileSystem".to_owned()),
        ("fs.AbstractFileSystem.gfs.impl".to_owned(), "io.gfs.hadoop.Gfs".to_owned()),
        ("fs.gfs.masters".to_owned(), masters.join(",")),
        (format!("fs.gfs.{name}.masters"), masters.join(",")),
    ])
}

fn for_spark(settings: &Settings) -> String {
    let lines = settings.iter().map(|(name, value)| format!("spark.hadoop.{name} {value}"));
    lines.collect::<Vec<_>>().join("\n")
}

fn as_xml(settings: &Settings) -> String {
    let properties = settings.iter().map(|(name, value)| {
        let value = value.replace('&', "&amp;").replace('<', "&lt;");
        format!("  <property><name>{name}</name><value>{value}</value></property>\n")
    });
    format!("<configuration>\n{}</configuration>", properties.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hadoop_settings_name_all_masters_in_both_forms() {
        let settings = settings("lake", &["a&b:7000", "[::1]:7000"]);
        assert!(for_spark(&settings).ends_with("\nspark.hadoop.fs.gfs.masters a&b:7000,[::1]:7000"));
        assert_eq!(settings["fs.gfs.lake.masters"], settings["fs.gfs.masters"]);
        assert!(
            as_xml(&settings).contains("<name>fs.gfs.masters</name><value>a&amp;b:7000,[::1]:7000</value>")
        );
    }
}
