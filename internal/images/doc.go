// Package images stores the contents of a registry: repositories, manifests, tags,
// referrers, blobs, and uploads. It knows neither HTTP nor servers, and acknowledges
// only what a majority of the groups has stored.
//
// # Records and lists
//
// The records are blob:, member:, manifest:, tag:, and upload:. A blob is stored once. A
// member: record is a link, which makes the blob readable in one repository.
//
// The lists, which are journals of names, are manifests:, tags:, referrers:, catalog:,
// users:, and review:. A users: list holds the back-references of a blob or manifest: the
// repositories, manifests, and tags that refer to it. A review: list holds reviews, which
// tell garbage collection when to examine an object.
//
// # Announce, then read
//
// To announce a reference is to add its back-reference before the reference exists. A push
// announces all of its references to a majority of the groups, and then reads their
// targets. A deletion does the reverse: it changes the state of the target, and then reads
// the back-references. Both write to a majority and read from one, so at least one of the
// two sees the other. Garbage can therefore be collected while clients push, and the cost
// of a deletion does not depend on the size of the registry.
//
// # Operations
//
// PUT of a blob (blob.go, upload.go): the link is announced, and a review
// is scheduled; then the record and the link are written, and the client gets 201.
// An upload remembers its digest, so that a repeated request succeeds. A mount is the
// same without content. Of an upload in parts, the longest state wins.
//
// PUT of a manifest (put.go): its references and its tags are announced, and
// then read. Records that are marked for deletion are revived, and if something is missing
// the PUT is refused. The manifest and the names in the lists are written, and then the
// tags. In the end the manifest is read once more. If it is deleted, or being deleted, and a
// tag still is as the push has left it, the push brings the manifest back.
//
// DELETE of a manifest (delete.go): alive → deleting, which reads as alive; its back-references are
// read, and may refuse the deletion; each tag that points to it becomes a tombstone, and no
// other is touched; deleting → deleted; then it is removed from the lists. A refused deletion
// leaves the mark. DELETE of a blob: alive → condemned; its back-references are read; condemned →
// tombstone.
//
// Garbage collection (gc/run.go): when a review is due, after a grace period (24
// hours), all groups are asked for the back-references and their records until one is alive. If
// there is none, the record is condemned, and checked again a grace period later. Then it is
// removed, which needs all groups to have the condemned version, while a push that still
// needs it is content with one: so one of the two fails. All groups must answer: if one was
// replaced while another is down, a majority may have lost references. References announced
// or deleted within the grace period count.
//
// Immutable tags (rules.go, db/rules.go) are decided by a vote (replica.Groups.Decide:
// Paxos, each group an acceptor) after the manifest is written and before the tag is set.
// Votes are never copied between groups; a group without one counts only when all answer.
//
// Quotas (db/ledger.go): a push claims its bytes in a ledger and then reads it, so that of
// several claims at least the last to read sees all. Crashes leave too much in a ledger; it
// is compared with the records before a push is refused.
//
// Undelete (undelete.go) is a PUT of the retained content of a deleted manifest: children,
// referrers, and attached tags first. It sets the tags that have not changed since the
// deletion, under that condition. A blob is restored only if the repository had it when the
// manifest was deleted and it was not purged.
//
// Removal of a repository (remove_repository.go) deletes its manifests, indexes first, and
// lists them for undelete. A deletion that empties a repository leaves a fence in its list
// of manifests, reads the list again, and removes the name from the catalog with the
// fence's timestamp; a PUT reads the fence after it has written its own entry.
//
// Purge (gc/purge.go) takes the steps of a deletion in all groups without a grace
// period. A reference announced within 70 minutes prevents it: a request may be executed an
// hour late.
//
// An integrity check (package integrity, for fsck) reads all records, listed or not. Each record implies
// facts about lists. They are sorted by list, so that each list is read once; more than 24
// MiB of facts go to a temporary file.
//
// # Timestamps
//
// Timestamps decide, not the order of arrival: a write succeeds also where something newer
// is, since it was replaced there at once. Nothing is undone, and only a client that writes a
// value gives it a new timestamp. Package model has the model of all this.
//
//   - A push has a timestamp newer than everything that it has read.
//   - What removes or marks one version has its timestamp plus a small offset (db/states.go),
//     so that any other push wins, whenever the removal arrives.
//   - What brings a version back, or sets a tag under a condition, has the next one
//     (format.Timestamp.Next): it can hide no push that it has not seen. Of several
//     conditional changes of a version, a vote allows one (replica.Groups.Replace).
//   - An entry of a list has the timestamp of its version, so that only the deletion of that
//     version removes it.
//
// If two registries set a tag at the same moment, both succeed, and the tag's history may lack
// the state that was replaced.
//
// # Tests
//
// TestModel simulates users, collectors, and audits on two registries and one to three
// groups, with lost, late, and repeated requests, kills, and clocks that differ by up to four
// minutes. It checks the history of every tag, manifest, and blob. mutants_test.go plants bugs
// that it must find; regression_test.go has those that it found. A longer run, and one seed in
// detail:
//
//	go test ./internal/images -run TestModel -model.runs=20000
//	go test ./internal/images -run TestModel -model.runs=1 -model.trace -model.seed=42
package images
