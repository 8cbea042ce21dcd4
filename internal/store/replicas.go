package store

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

const (
	// damagedReplica is a finding about one group's replica of a value that is intact in another
	// group. Its name is "GROUP FLAGS KEY". Nothing is lost, so Findings omits it.
	damagedReplica DamageKind = "replica"
	// replicaFindingsList is separate, because older releases would report its entries as losses.
	replicaFindingsList = findingsList + ":replicas"
	// maxReplicaSuspects keeps one failing disk from displacing the findings about lost data. A
	// repair checks every replica, so a sample suffices.
	maxReplicaSuspects = maxFindings / 10
)

// SuspectReplica is like Suspect, for the replica in one of several groups.
func (s *Records) SuspectReplica(r quorum.Replica) {
	if len(s.groups.IDs) > 1 {
		s.Suspect(damagedReplica, fmt.Sprint(r.Group, " ", r.Flags, " ", r.Key))
	}
}

func parseReplica(name string) (r quorum.Replica, ok bool) {
	fields := strings.SplitN(name, " ", 3)
	if len(fields) < 3 {
		return r, false
	}
	group, groupErr := strconv.ParseUint(fields[0], 10, 32)
	flags, flagsErr := strconv.ParseUint(fields[1], 10, 64)
	return quorum.Replica{Group: uint32(group), Flags: flags, Key: fields[2]}, groupErr == nil && flagsErr == nil
}

// ReportedKeys returns the keys of the replicas that any process has reported as damaged. It does
// not read them again.
func (s *Records) ReportedKeys(ctx context.Context) (keys []string, _ error) {
	_, reported, err := s.reportedIn(ctx, replicaFindingsList)
	for entry := range reported {
		r, _ := parseReplica(parseSubject(replicaFindingsList, entry).name)
		keys = append(keys, r.Key)
	}
	return keys, err
}

// DamagedGroups returns the groups in which any process has found a damaged replica of a value that
// another group can restore. For each group, it reads such replicas again until one is still
// damaged, and forgets the others. A replica whose group does not answer stays damaged.
func (s *Records) DamagedGroups(ctx context.Context) (groups []uint32, _ error) {
	if len(s.groups.IDs) == 1 {
		return nil, nil
	}
	list, reported, err := s.reportedIn(ctx, replicaFindingsList)
	if err != nil {
		return nil, err
	}
	for entry := range reported {
		u := parseSubject(replicaFindingsList, entry)
		r, _ := parseReplica(u.name)
		if slices.Contains(groups, r.Group) {
			continue
		}
		isDamaged, err := s.isReplicaDamaged(ctx, u.name)
		if err != nil && !list.Has(entry) {
			continue // No second read has confirmed the damage yet.
		}
		if err == nil {
			s.updateFinding(ctx, list, u, isDamaged)
		}
		if isDamaged || err != nil {
			groups = append(groups, r.Group)
		}
	}
	slices.Sort(groups)
	return groups, nil
}

// isReplicaDamaged reports false if all replicas are damaged, which is a finding of another kind.
func (s *Records) isReplicaDamaged(ctx context.Context, name string) (bool, error) {
	r, ok := parseReplica(name)
	if !ok || !slices.Contains(s.groups.IDs, r.Group) {
		return false, nil
	}
	if err := s.groups.VerifyReplica(ctx, r); !kv.IsUnreadable(err) {
		return false, err
	}
	for _, g := range s.groups.IDs {
		other := quorum.Replica{Group: g, Flags: r.Flags, Key: r.Key}
		if other != r && !kv.IsDamage(s.groups.VerifyReplica(ctx, other)) {
			return true, nil
		}
	}
	return false, nil
}
