-- A vulnerability database with one entry, for Grype 0.110 (schema 6.1.4). "grype db import" adds the other tables.
create table blobs(id integer primary key, value text);
create table db_metadata(build_timestamp datetime, model, revision, addition);
create table providers(id text primary key, version, processor, date_captured datetime, input_digest);
create table vulnerability_handles(id integer primary key, name, status, published_date datetime, modified_date datetime, withdrawn_date datetime, provider_id, blob_id);
create table packages(id integer primary key, ecosystem, name);
create table affected_package_handles(id integer primary key, vulnerability_id, operating_system_id, package_id, blob_id);
insert into db_metadata values(datetime('now'), 6, 1, 4);
insert into providers values('github', '1', 'test', datetime('now'), '');
insert into blobs values(1, '{"id":"GHSA-jf85-cpcp-j695","aliases":["CVE-2019-10744"],"severities":[{"scheme":"CHML","value":"critical","rank":0}]}');
insert into blobs values(2, '{"cves":["CVE-2019-10744"],"ranges":[{"version":{"type":"npm","constraint":"<4.17.12"},"fix":{"version":"4.17.12","state":"fixed"}}]}');
insert into vulnerability_handles values(1, 'GHSA-jf85-cpcp-j695', 'active', '2019-07-10 00:00:00', null, null, 'github', 1);
insert into packages values(1, 'npm', 'lodash');
insert into affected_package_handles values(1, 1, null, 1, 2);
-- Debian 9 has reached its end of life.
create table operating_systems(id integer primary key, name, release_id, major_version, minor_version, label_version, codename, channel, eol_date datetime, eoas_date datetime);
insert into operating_systems values(1, 'debian', 'debian', '9', '', '', 'stretch', '', '2022-07-01 00:00:00', null);
