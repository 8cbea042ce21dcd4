// Package trail keeps the audit trail: the records of changes, refusals, and pulls that the pages
// search. The trail consists of files rather than records of the store, so recording needs no
// quorum, and damage to the trail suspends no access.
//
// # Files
//
// This format is permanent. The directory of each machine, and "audit/" in the bucket, hold:
//
//	DAY/KIND-PROCESS              JSON lines of access.Record, each of which begins with its time
//	DAY/KIND-PROCESS.LENGTH.zst   the first LENGTH bytes of that file, compressed
//
// DAY is a UTC date, and KIND is "changes" or "pulls". PROCESS is the time of the first record and
// a random ID, followed by "-on-MACHINE" or "-command" where these apply. Only the process that has
// created a file appends to it, and it starts another file after 8 MiB. Every copy of a file is
// therefore a prefix of the original, and readers choose the longest copy. The length is part of
// the name, so that a delayed PUT cannot replace a longer object.
//
// Changes and the day's first pull are appended at once, and further pulls within a second or two.
// Both are synced within two seconds. A file is compressed after its day has ended.
//
// An uncompressed file has no checksum. If it has an invalid line, the bucket keeps the copy from
// before the damage too, and readers merge the valid lines of all copies.
//
// # Gaps
//
// A gap is a part of the trail that is missing, or may be. A server counts each record that it
// drops, and writes the count as a record with the action "gap". It ends each file with a closing
// record, whose absence reveals a crash or an outdated copy. A command syncs each record before it
// continues, so its files need no closing record.
//
// A machine's directory also has an empty file .names-DAY/KIND-PROCESS for each of its files, which
// reveals a deletion, and the files of pause.go, which reveal the time without a recording server.
// Other losses go unnoticed on purpose, and docs/design.md lists them.
//
// A Writer records, a Keeper compresses, uploads, and expires, and a Reader searches.
package trail
