//! Compares our schema with the message definitions of Apache Kafka, field by field.
//!
//! The definitions are JSON files in the Maven artifact `org.apache.kafka:kafka-clients:4.4.0`. Set the environment
//! variable `HEADWATER_KAFKA_CLIENTS_JAR` to its path. The definitions of internal topics
//! come from other artifacts in the same folder. The test compares names, types, versions, nullability, defaults and
//! tags; our schema does not contain documentation, listeners, entity types and Java's map keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use xtask::schema::{Declaration, Default, Field, Kind, Struct, Type, Versions};

use crate::sample_messages::declarations;

const JAR: &str = "HEADWATER_KAFKA_CLIENTS_JAR";

const REMOVED: &str = "removed in Kafka 4.0";
const CONTROLLER: &str = "between brokers and controllers";
const QUORUM: &str = "within the controller quorum";
const SHARE: &str = "between a group coordinator and a share coordinator";
const UNUSED: &str = "Headwater neither reads nor writes it";
const CONTROL: &str = "part of a control record";

/// APIs that our schema omits on purpose, with the reason.
const APIS_LEFT_OUT: [(&str, &str); 33] = [
    ("LeaderAndIsr", REMOVED),
    ("StopReplica", REMOVED),
    ("UpdateMetadata", REMOVED),
    ("ControlledShutdown", REMOVED),
    ("AlterPartition", CONTROLLER),
    ("Envelope", CONTROLLER),
    ("BrokerRegistration", CONTROLLER),
    ("BrokerHeartbeat", CONTROLLER),
    ("AllocateProducerIds", CONTROLLER),
    ("ControllerRegistration", CONTROLLER),
    ("AssignReplicasToDirs", CONTROLLER),
    ("Vote", QUORUM),
    ("BeginQuorumEpoch", QUORUM),
    ("EndQuorumEpoch", QUORUM),
    ("FetchSnapshot", QUORUM),
    ("UpdateRaftVoter", QUORUM),
    ("InitializeShareGroupState", SHARE),
    ("ReadShareGroupState", SHARE),
    ("WriteShareGroupState", SHARE),
    ("DeleteShareGroupState", SHARE),
    ("ReadShareGroupStateSummary", SHARE),
    ("AlterReplicaLogDirs", UNUSED),
    ("CreateDelegationToken", UNUSED),
    ("RenewDelegationToken", UNUSED),
    ("ExpireDelegationToken", UNUSED),
    ("DescribeDelegationToken", UNUSED),
    ("GetTelemetrySubscriptions", UNUSED),
    ("PushTelemetry", UNUSED),
    ("AddRaftVoter", UNUSED),
    ("RemoveRaftVoter", UNUSED),
    ("UnregisterController", UNUSED),
    ("StreamsGroupHeartbeat", UNUSED),
    ("StreamsGroupTopologyDescriptionUpdate", UNUSED),
];

/// Other structures that our schema omits on purpose. The name of a record stands for its key and its value.
const DATA_LEFT_OUT: [(&str, &str); 19] = [
    ("AbortedTxn", "an entry of an index file"),
    ("DefaultPrincipalData", CONTROLLER),
    ("KRaftVersionRecord", QUORUM),
    ("VotersRecord", QUORUM),
    ("SnapshotHeaderRecord", QUORUM),
    ("SnapshotFooterRecord", QUORUM),
    ("ControlRecordTypeSchema", CONTROL),
    ("EndTxnMarker", CONTROL),
    ("LeaderChangeMessage", CONTROL),
    ("ConsumerGroupPartitionMetadata", UNUSED),
    ("ShareGroupStatePartitionMetadata", UNUSED),
    ("ShareGroupTargetAssignmentMember", UNUSED),
    ("ShareGroupTargetAssignmentMetadata", UNUSED),
    ("StreamsGroupCurrentMemberAssignment", UNUSED),
    ("StreamsGroupMemberMetadata", UNUSED),
    ("StreamsGroupMetadata", UNUSED),
    ("StreamsGroupTargetAssignmentMember", UNUSED),
    ("StreamsGroupTargetAssignmentMetadata", UNUSED),
    ("StreamsGroupTopology", UNUSED),
];

/// Tagged fields that only Headwater has. Kafka's clients skip them.
const OURS: [(&str, &str); 13] = [
    ("DescribeLogDirsResponse.results", "holds"),
    ("DescribeShareGroupOffsetsResponse.groups.topics.partitions", "given_up"),
    ("ShareFetchRequest", "is_busy"),
    ("ShareFetchResponse", "retries"),
    ("ConsumerGroupMemberMetadataValue", "user"),
    ("ShareGroupMemberMetadataValue", "user"),
    ("ApiVersionsRequest", "is_monitor"),
    ("ApiVersionsRequest", "asks_time"),
    ("ApiVersionsResponse", "time"),
    ("ApiVersionsResponse", "local_name"),
    ("ApiVersionsResponse", "node_status"),
    ("FetchResponse.responses.partitions", "replicated_offset"),
    ("FetchResponse.responses.partitions", "forgotten_offset"),
];

/// Messages that only Headwater has, between the nodes of a cluster.
const OUR_MESSAGES: [&str; 14] = [
    "AlterMirrorRequest",
    "AlterMirrorResponse",
    "AppendToMirrorsRequest",
    "AppendToMirrorsResponse",
    "DescribeMirrorsRequest",
    "DescribeMirrorsResponse",
    "PeerRequest",
    "PeerResponse",
    "RedriveShareGroupRequest",
    "RedriveShareGroupResponse",
    "SchemaRegistryRequest",
    "SchemaRegistryResponse",
    "TakeRecoveryPointRequest",
    "TakeRecoveryPointResponse",
];

fn left_out(name: &str) -> Option<&'static str> {
    let api = name.strip_suffix("Request").or_else(|| name.strip_suffix("Response"));
    let api = APIS_LEFT_OUT.iter().find(|(left, _)| api == Some(left));
    let data = name.strip_suffix("Key").or_else(|| name.strip_suffix("Value")).unwrap_or(name);
    api.or_else(|| DATA_LEFT_OUT.iter().find(|(left, _)| *left == data)).map(|(_, reason)| *reason)
}

#[test]
fn the_readme_lists_omitted_messages() {
    let readme =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("schema/README.md")).unwrap();
    for (name, _) in APIS_LEFT_OUT.iter().chain(&DATA_LEFT_OUT) {
        assert!(readme.contains(&format!("`{name}`")), "schema/README.md does not mention {name}");
    }
}

#[test]
#[ignore = "needs the JARs of Apache Kafka; `make test-all` runs it"]
fn the_schema_matches_kafka() {
    let clients =
        PathBuf::from(std::env::var_os(JAR).unwrap_or_else(|| panic!("{JAR} must name kafka-clients.jar")));
    let mut theirs = definitions(&clients);
    let clients_count = theirs.len();
    assert!(clients_count > 190, "{clients_count} definitions in {}", clients.display());
    for artifact in ["kafka-group-coordinator", "kafka-transaction-coordinator"] {
        let name =
            clients.file_name().unwrap_or_default().to_string_lossy().replace("kafka-clients", artifact);
        theirs.extend(definitions(&clients.with_file_name(name)));
    }
    let ours: BTreeMap<&str, &Declaration> =
        declarations().map(|declaration| (declaration.name.as_str(), declaration)).collect();
    let mut differences = Vec::new();
    for (name, definition) in &theirs {
        match (ours.get(name.as_str()), left_out(name)) {
            (Some(own), None) => compare(own, &converted(definition), &mut differences),
            (None, Some(reason)) => println!("left out: {name}, {reason}"),
            (None, None) => differences.push(format!("{name} is missing")),
            (Some(_), Some(_)) => differences.push(format!("{name} exists, but is listed as left out")),
        }
    }
    let unknown = |name: &&&str| !theirs.contains_key(**name) && !OUR_MESSAGES.contains(*name);
    differences.extend(ours.keys().filter(unknown).map(|name| format!("Kafka does not define {name}")));
    println!("{} definitions compared", theirs.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Reads the definitions in a jar, by name.
fn definitions(jar: &Path) -> BTreeMap<String, Value> {
    let name = jar.file_stem().unwrap_or_default();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("definitions").join(name);
    std::fs::create_dir_all(&folder).unwrap();
    let jar = std::fs::canonicalize(jar).unwrap_or_else(|e| panic!("{}: {e}", jar.display()));
    // Fall back to the JDK's `jar`, which can only extract the whole archive.
    let unzip = Command::new("unzip").arg("-oq").arg(&jar).arg("*.json").arg("-d").arg(&folder).status();
    if !unzip.is_ok_and(|status| status.success()) {
        let status = Command::new("jar").arg("xf").arg(&jar).current_dir(&folder).status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "neither unzip nor jar can extract {}",
            jar.display()
        );
    }
    let mut paths = Vec::new();
    json_files(&folder, &mut paths);
    paths
        .into_iter()
        .map(|path| {
            let text = std::fs::read_to_string(&path).unwrap();
            let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            let value: Value = serde_json::from_str(&lines.collect::<Vec<_>>().join("\n")).unwrap();
            (value["name"].as_str().unwrap().to_owned(), value)
        })
        .collect()
}

fn json_files(folder: &Path, paths: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            json_files(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "json") {
            paths.push(path);
        }
    }
}

/// Converts a definition of Kafka to our model.
fn converted(definition: &Value) -> Declaration {
    let number = || definition["apiKey"].as_i64().unwrap() as i16;
    let kind = match definition["type"].as_str().unwrap() {
        "request" => Kind::Request(number()),
        "response" => Kind::Response(number()),
        "header" => Kind::Header,
        "coordinator-key" => Kind::Key(number()),
        "coordinator-value" => Kind::Value(number()),
        "data" => Kind::Data,
        other => panic!("unknown type {other}"),
    };
    let versions = range(definition["validVersions"].as_str(), i16::MAX).unwrap();
    let flexible = range(definition["flexibleVersions"].as_str(), i16::MAX).map(|range| range.first);
    let common = definition["commonStructs"].as_array().into_iter().flatten();
    let structs = common.map(|declared| {
        let own = range(declared["versions"].as_str(), versions.last).unwrap().intersect(versions).unwrap();
        let name = declared["name"].as_str().unwrap().to_owned();
        Struct { name, versions: own, fields: fields(&declared["fields"], own, versions) }
    });
    Declaration {
        name: definition["name"].as_str().unwrap().to_owned(),
        kind,
        versions,
        flexible,
        meaning: None,
        structs: structs.collect(),
        fields: fields(&definition["fields"], versions, versions),
    }
}

fn range(text: Option<&str>, last: i16) -> Option<Versions> {
    let text = text.filter(|text| *text != "none")?;
    let number = |text: &str| text.parse::<i16>().unwrap();
    Some(if let Some(first) = text.strip_suffix('+') {
        Versions { first: number(first), last }
    } else if let Some((first, last)) = text.split_once('-') {
        Versions { first: number(first), last: number(last) }
    } else {
        Versions { first: number(text), last: number(text) }
    })
}

/// Converts a list of fields, and skips those that only exist in removed versions.
fn fields(list: &Value, scope: Versions, all: Versions) -> Vec<Field> {
    let fields = list.as_array().into_iter().flatten();
    fields.filter_map(|definition| field(definition, scope, all)).collect()
}

fn field(definition: &Value, scope: Versions, all: Versions) -> Option<Field> {
    let text = |key: &str| definition[key].as_str();
    let versions = range(text("versions").or(text("taggedVersions")), all.last)?.intersect(scope)?;
    let spelled = text("type").unwrap();
    let element = spelled.trim_start_matches("[]");
    let tagged = range(text("taggedVersions"), all.last).and_then(|range| range.intersect(scope));
    assert!(
        tagged.is_none_or(|tagged| tagged == versions),
        "{definition}: tagged in only some of its versions"
    );
    Some(Field {
        name: snake_case(text("name").unwrap()),
        kind: kind(element),
        array: spelled.starts_with("[]"),
        versions,
        nullable: range(text("nullableVersions"), all.last).and_then(|range| range.intersect(versions)),
        default: default(&definition["default"]),
        tag: tagged.map(|_| definition["tag"].as_u64().unwrap() as u32),
        ignorable: definition["ignorable"].as_bool().unwrap_or(false),
        inflexible: text("flexibleVersions") == Some("none"),
        meaning: None,
        fields: fields(&definition["fields"], versions, all),
    })
}

fn kind(word: &str) -> Type {
    match word {
        "bool" => Type::Bool,
        "int8" => Type::Int8,
        "int16" => Type::Int16,
        "int32" => Type::Int32,
        "int64" => Type::Int64,
        "uint16" => Type::Uint16,
        "uint32" => Type::Uint32,
        "float64" => Type::Float64,
        "uuid" => Type::Uuid,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "records" => Type::Records,
        name => Type::Struct(name.to_owned()),
    }
}

/// Converts a default. JSON's null means that there is none; the text "null" means null.
fn default(value: &Value) -> Default {
    let text = value.as_str().map_or(value.to_string(), str::to_owned);
    match text.as_str() {
        "" | "0" | "false" => Default::Zero,
        "null" if value.is_null() => Default::Zero,
        "null" => Default::Null,
        "true" => Default::Bool(true),
        number => Default::Number(match number.strip_prefix("0x") {
            Some(hex) => i64::from_str_radix(hex, 16).unwrap(),
            None => number.parse().unwrap(),
        }),
    }
}

fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

fn compare(ours: &Declaration, theirs: &Declaration, differences: &mut Vec<String>) {
    let head =
        |one: &Declaration| format!("{:?} versions {} flexible {:?}", one.kind, one.versions, one.flexible);
    if head(ours) != head(theirs) {
        differences.push(format!("{}: {}, but Kafka has {}", ours.name, head(ours), head(theirs)));
    }
    let common = |one: &Declaration| -> Vec<(String, String)> {
        one.structs.iter().map(|own| (own.name.clone(), own.versions.to_string())).collect()
    };
    if common(ours) != common(theirs) {
        differences.push(format!("{}: {:?}, but Kafka has {:?}", ours.name, common(ours), common(theirs)));
    }
    for (own, their) in ours.structs.iter().zip(&theirs.structs) {
        compare_fields(&format!("{}/{}", ours.name, own.name), &own.fields, &their.fields, differences);
    }
    compare_fields(&ours.name, &ours.fields, &theirs.fields, differences);
}

fn compare_fields(path: &str, ours: &[Field], theirs: &[Field], differences: &mut Vec<String>) {
    let is_ours = |field: &Field| field.tag.is_some() && OURS.contains(&(path, &field.name));
    let ours: Vec<&Field> = ours.iter().filter(|field| !is_ours(field)).collect();
    let own_names: Vec<&str> = ours.iter().map(|field| field.name.as_str()).collect();
    let their_names: Vec<&str> = theirs.iter().map(|field| field.name.as_str()).collect();
    if own_names != their_names {
        differences.push(format!("{path}: {own_names:?}, but Kafka has {their_names:?}"));
        return;
    }
    for (own, their) in ours.into_iter().zip(theirs) {
        let path = format!("{path}.{}", own.name);
        let bare = |field: &Field| Field { meaning: None, fields: Vec::new(), ..field.clone() };
        if bare(own) != bare(their) {
            differences.push(format!("{path}:\n  {:?}\nbut Kafka has\n  {:?}", bare(own), bare(their)));
        }
        compare_fields(&path, &own.fields, &their.fields, differences);
    }
}

#[test]
fn differences_are_reported() {
    let ours = declarations().find(|declaration| declaration.name == "FetchRequest").unwrap();
    let mut theirs = ours.clone();
    theirs.fields[1].default = Default::Number(-2);
    theirs.fields[9].fields[2].fields[0].versions.first += 1;
    let mut differences = Vec::new();
    compare(ours, &theirs, &mut differences);
    assert_eq!(differences.len(), 2, "{differences:?}");
    assert!(differences[1].starts_with("FetchRequest.topics.partitions.partition:"), "{}", differences[1]);
}
