package replicated

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Chunks bypass the Raft log, so Raft's membership changes do not protect them. The invariant is
// that every acknowledged chunk is on a majority of the voters. To preserve this invariant, the
// leader changes the voters in three steps:
//
//  1. It announces the future voters through the log (AnnounceVoters). From then on, a chunk is
//     acknowledged only when majorities of both the current and the future voters have it.
//  2. It waits until the future voters have finished a chunk comparison that began after the
//     announcement (Progress.ComparedIndex). This covers the chunks that were acknowledged earlier.
//  3. It changes the voters.

// announcementKey is the name of the metadata record that holds the announcement.
const announcementKey = "cluster:next-voters"

// announcement is the content of a replicated record in which the leader names the future voters
// before it changes the Raft configuration.
type announcement struct {
	// Term is the term of the leader that made the announcement. Once an entry of a later term is
	// applied, the announced change can no longer be committed, so the announcement expires.
	Term   uint64   `json:"term"`
	Voters []uint64 `json:"voters"`
}

// AnnounceVoters makes chunk writes wait for a majority of the given future voters, in addition to
// a majority of the current voters. An empty list withdraws the announcement. Only the leader of
// the given term may call this method.
//
// It returns a log index at or after the announcement. When a member's Progress.ComparedIndex
// reaches that index, the member has compared its chunks since the announcement.
func (s *KV) AnnounceVoters(ctx context.Context, term uint64, voters []uint64) (index uint64, err error) {
	old, err := s.Metadata(ctx, announcementKey)
	lost := kv.IsLost(err)
	if err != nil && !lost {
		return 0, err
	}
	// Check the leadership after reading the record, not before. If a newer leader makes an
	// announcement after this check, the record no longer equals old. The compare-and-swap below
	// then fails instead of overwriting the newer announcement.
	if status := s.Member().Status(); !status.IsLeader || status.AppliedTerm != term {
		return 0, ErrChanged
	}
	if len(voters) == 0 && len(parseAnnouncement(old).Voters) == 0 && !lost {
		return 0, nil
	}
	next, err := json.Marshal(announcement{term, voters})
	if err != nil {
		return 0, err
	}
	if lost {
		err = s.OverwriteMetadata(ctx, announcementKey, next)
	} else {
		err = s.ReplaceMetadata(ctx, announcementKey, old, next)
	}
	return s.Member().Status().Applied, err
}

// parseAnnouncement decodes the record that AnnounceVoters writes. If b is empty because the record
// does not exist, it returns the zero announcement.
func parseAnnouncement(b []byte) (a announcement) {
	if len(b) > 0 {
		// The error can be ignored: only AnnounceVoters writes the record, and its checksum was
		// verified.
		_ = json.Unmarshal(b, &a)
	}
	return a
}

// chunkQuorum says which members must store a chunk before it is acknowledged.
type chunkQuorum struct {
	members []uint64 // all voters and learners
	voters  []uint64
	// outgoing holds the previous voters during joint consensus. future holds the voters that the
	// leader has announced. Both are usually empty.
	outgoing, future []uint64
}

// chunkQuorum returns the quorum according to the entries that this member has applied.
func (s *KV) chunkQuorum(ctx context.Context) (q chunkQuorum, err error) {
	// Read the announcement before the Raft status, so that at least one of them shows any new
	// voters. In the opposite order, the status could be from before a change of the voters, and
	// the announcement could already have been withdrawn after that change.
	b, err := s.Metadata(ctx, announcementKey)
	if err != nil && !kv.IsLost(err) {
		return q, err
	}
	status := s.Member().Status()
	if len(status.Voters) == 0 {
		return q, fmt.Errorf("%w: this machine does not know the members of its cluster yet", wire.ErrNoRoute)
	}
	q = chunkQuorum{members: slices.Concat(status.Voters, status.Learners), voters: status.Voters, outgoing: status.Outgoing}
	if a := parseAnnouncement(b); a.Term >= status.AppliedTerm {
		q.future = a.Voters
	}
	return q, nil
}

func (q chunkQuorum) isChanging() bool { return len(q.outgoing)+len(q.future) > 0 }

// reachedBy reports whether a chunk may be acknowledged when the given members have stored it.
func (q chunkQuorum) reachedBy(stored []uint64) bool {
	return isMajority(stored, q.voters) &&
		(len(q.outgoing) == 0 || isMajority(stored, q.outgoing)) &&
		(len(q.future) == 0 || isMajority(stored, q.future))
}

// isMajority reports whether the given members include more than half of the voters.
func isMajority(members, voters []uint64) bool {
	n := 0
	for _, v := range voters {
		if slices.Contains(members, v) {
			n++
		}
	}
	return n > len(voters)/2
}
