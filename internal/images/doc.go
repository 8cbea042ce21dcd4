// Package images stores the contents of a registry, as the OCI distribution specification defines
// them: repositories, manifests, tags, referrers, blobs, and uploads. It does not depend on HTTP or
// on a server.
//
// The data is replicated to one or more groups, each of which is a full replica. The package uses
// quorum reads and writes with last-writer-wins timestamps: it acknowledges a write only after a
// majority of the groups has stored it. Several server processes may share the same groups. The
// comments call each of them a registry.
//
// # Records and lists
//
// A record is a value with a state and a timestamp. Its key begins with "blob:", "member:",
// "manifest:", "tag:", or "upload:". A blob is stored once, however many repositories have it. A
// "member:" record is called a link, and makes the blob readable in one repository.
//
// A list is a set of names, stored as a journal of additions and removals. Its key begins with
// "manifests:", "tags:", "referrers:", "catalog:", "users:", or "review:". A "users:" list holds
// the back-references of a blob or manifest: the repositories, manifests, and tags that refer to
// it. A "review:" list holds reviews, which tell garbage collection when to examine an object.
// db/keys.go shows the layout.
//
// # Other terms
//
// An attached tag is named after the digest of the image that it belongs to, such as cosign's
// sha256-HEX.sig. The attachments of an image are its referrers, and the manifests of its attached
// tags. A mirrored manifest is one that the pull-through cache has fetched from an upstream
// registry. A followed repository is replicated from another registry, its source. The follower is
// the task that copies it or, as the source sees it, the registry that runs this task. A
// repository's fingerprint is a hash of its lists of manifests and tags. An evicted blob is one
// whose content has left the disk, and is only in the S3 bucket. A purge removes a manifest or blob
// immediately and permanently. The actor of a change is the user name that is recorded for it. The
// grace period (Options.Grace) is the time for which unreferenced and deleted data is kept.
//
// # Announce, then read
//
// To announce a reference is to add its back-reference before the reference exists. A push
// announces all of its references to a majority of the groups, and then reads their targets. A
// deletion does the reverse: it changes the state of the target, and then reads the
// back-references. Both write to a majority and read from a majority, so at least one of the two
// sees the other. Garbage can therefore be collected while clients push, and the cost of a deletion
// does not depend on the size of the registry.
//
// If the store has ordered batches (kv.Properties.OrderedBatches), consecutive writes share a
// batch. A mount and the first push of a blob then need only one. They read first, write the
// announcement and the reference together, and then read the target again. That last read upholds
// the rule: if a deletion has missed the announcement, the request restores the target or fails.
//
// # Pins
//
// A tag's back-reference and a deletion's mark outlive their request, so neither shows whether that
// request is still in progress. A pin (db/pins.go) does: it is an entry in a manifest's
// back-references that belongs to one request, which releases it at its end.
//
// A push of a tag or an index pins its manifest, and so does a deletion. A deletion waits for the
// pins of the manifest's pushes. An index that finds a child marked waits for the pins of that
// child's deletions. Pins are announced and then read, so one side gives way before it changes a
// tag. A request that has waited for two seconds fails, and pulls never wait.
//
// After a crash, or a failed write that the storage may still execute, a pin stays until
// db.PendingUseTimeout has passed. On a single server, the pins and the announcements of manifests
// also end when the embedded node restarts, because no earlier write can arrive then. A command
// that has outlived the node starts its request over (db.DB.CheckRunning).
//
// A pin can expire before its request ends, and a purge ignores pins after its wait. A push
// therefore still undoes a deletion that has overlooked it (put_restore.go, put.findChild).
//
// # The gate
//
// Every change of a tag or a manifest names its way, and a Gate applies the rules that package
// permit lists for that way. A removal is a method of a permit, which only a Gate makes.
//
// # Operations
//
// A PUT of a blob (blob.go, upload.go) adds a back-reference from the blob to the repository, and
// schedules a review. It then writes the blob's record and the link, and the client gets the
// status 201. The record of a completed upload keeps the blob's digest, so that a repeated request
// succeeds. If the replicas of a chunked upload differ, the longest replica wins.
//
// A mount (mount.go) takes the same steps without transferring content. It succeeds only if the
// blob still exists or can be revived.
//
// A PUT of a manifest (put.go) announces its pin, its references, and its tags, and then reads
// their records. It revives the records that are marked for deletion, and fails if a reference is
// missing. It writes the manifest and its list entries first, and the tags after them, and releases
// the pin. Finally, it reads the manifest again. If a deletion without a pin has marked or deleted
// the manifest, and one of the tags still has the value that the push wrote, the push restores the
// manifest.
//
// A DELETE of a manifest (delete.go) pins it, and changes its state from live to deleting, which
// readers still treat as live. It then reads the back-references, and fails if the manifest is in
// use; the state then remains deleting. Otherwise, it replaces exactly the tags that point to the
// manifest with tombstones, changes the state to deleted, removes the manifest from the lists, and
// releases the pin. A DELETE of a blob marks its link as condemned (to be deleted), reads the
// back-references, and then replaces the link with a tombstone.
//
// Garbage collection (gc/run.go) runs a review when it is due, usually after a grace period.
// The review reads the object's back-references, and looks for one that names an existing record.
// References that were announced or deleted within the grace period also prevent a removal. The
// review reads from all groups, because a majority may lack a back-reference if one group was
// replaced while another is down.
//
// If nothing refers to a link or a blob, its record is condemned, checked again, and then removed
// (gc/blobs.go). Until then, a push can revive the record. The removal requires the condemned
// version in every group, so it fails if a revival has reached even one group.
//
// The target of an immutable tag (rules.go, db/rules.go) is chosen with Paxos, in which each group
// is an acceptor (quorum.Groups.Decide). The vote takes place after the manifest is written and
// before the tag is set. Votes are never copied between groups. A group that has lost its disk has
// lost its votes, so it does not vote until it is backfilled.
//
// Each quota has a ledger (db/ledger.go), which lists everything that counts towards the quota. A
// push appends a claim (a reservation) for its bytes to the ledger, and then reads the ledger. Of
// several concurrent pushes, at least the last one to read sees all claims. A crash can make a
// ledger overcount, so the ledger is reconciled with the records before a push is refused.
//
// An undelete (undelete.go) is a PUT of the retained content of a deleted manifest. It restores
// children, referrers, and attached tags first. It sets a tag with a conditional write, and only if
// the tag has not changed since the deletion. It restores a blob only if the repository had the
// blob when the manifest was deleted, and the blob was not purged.
//
// The removal of a repository (remove_repository.go) deletes its manifests, indexes first, and
// records them for undelete.
//
// A repository is removed from the catalog when it becomes empty, but must stay listed if a
// concurrent PUT adds a manifest. The deletion that empties the repository appends a fence (a
// timestamp marker) to the list of manifests, and reads the list again. If the list is still empty,
// it removes the repository from the catalog with the fence's timestamp. A PUT first adds its
// manifest to the list, and then looks for a fence. So either the deletion sees the manifest, or
// the PUT sees the fence and adds the repository to the catalog again.
//
// A purge (gc/purge.go) takes the steps of a deletion in all groups, without a grace period: for a
// manifest, then for its platforms and attachments, and then for their blobs. Each tombstone names
// the manifest's parts, so that repeating the purge finishes it. A reference that an unfinished
// request has announced in the last 70 minutes blocks the purge, because the storage may execute a
// write up to an hour after it was sent.
//
// An integrity check (package integrity, used by fsck) reads all records, whether or not they are
// listed. From each record, it derives the entries that the lists must contain. These expected
// entries are sorted by list, so that each list is read once. Above 24 MiB, they spill to a
// temporary file.
//
// # Timestamps
//
// Timestamps order the writes, regardless of when they arrive. A write succeeds even in a group
// that has a newer version, where it counts as immediately overwritten. No write is rolled back,
// and a value gets a new timestamp only when a client writes it. Package model contains a model of
// these rules.
//
//   - A push, or the undelete of a manifest, has a newer timestamp than every record that it has
//     read.
//   - A write that deletes a version, or marks it for deletion, takes that version's timestamp plus
//     a small offset (db/states.go). A newer push thus wins, however late the deletion arrives.
//   - A conditional write of a tag takes the next timestamp after the version that it replaces
//     (format.Timestamp.Next), so it cannot hide a push that it has not seen. The same rule applies
//     to a write that revives or restores a version without an undelete. If several conditional
//     writes race to replace one version, a vote picks the winner (quorum.Groups.Replace).
//   - A list entry has the timestamp of the version that it names, so that only the deletion of
//     that version removes it.
//
// If two registries set a tag at the same moment, both succeed, and the tag's history may lack the
// state that was replaced.
//
// # Tests
//
// TestModel simulates clients, garbage collectors, and audits on two registries and one to three
// groups. It injects lost, late, and repeated requests, crashes, and a clock skew of up to four
// minutes, and checks the history of every tag, manifest, and blob. mutants_test.go injects bugs
// that it must find, and regression_test.go covers the bugs that it has found. These commands make
// a longer run, and trace one seed:
//
//	ELLIPTICS_TEST_LONG=1 go test ./internal/images -run 'TestModel$' -seeds=20000
//	ELLIPTICS_TEST_LONG=1 go test ./internal/images -run 'TestModel$' -seed=42 -seeds=1 -model.trace -v
package images
