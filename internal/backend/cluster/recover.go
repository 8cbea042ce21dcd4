package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

// Recovery is the report of Recover and CheckRecover. It says how recent the member's data is, and
// how much of that data may be lost or damaged.
type Recovery = replicated.Recovery

// DamageAdvice tells the operator what to do about a damaged member of a cluster with several
// members.
const DamageAdvice = replicated.DamageAdvice

// CheckRecover returns the report or the error that Recover would return. It writes nothing, so it
// also works with a read-only node.
func CheckRecover(ctx context.Context, n *node.Node, dir string, group uint32) (Recovery, error) {
	if _, err := recoverable(ctx, dir); err != nil {
		return Recovery{}, err
	}
	replica, err := replicated.OpenOffline(ctx, n, group)
	if err != nil {
		return Recovery{}, err
	}
	return replica.Check()
}

// Recover turns the stopped member in a data directory into a new cluster of one, after its cluster
// has permanently lost the quorum. Recover fails if another member of the old cluster answers. An
// interrupted Recover can be run again.
func Recover(ctx context.Context, n *node.Node, dir string, group uint32) (Recovery, error) {
	id, err := recoverable(ctx, dir)
	if err != nil {
		return Recovery{}, err
	}
	next := identity{Member: newID(), Cluster: newID(), Bootstrap: true, Predecessor: id.Cluster, Address: id.Address, Secret: id.Secret, Name: id.Name}
	if id.Predecessor != 0 && len(id.Others) == 0 {
		// The operator is repeating a recovery: this cluster was itself created by one, and has no
		// other member. Keep the original cluster as the predecessor, so that the members of that
		// cluster are still recognized if they return.
		next.Predecessor = id.Predecessor
	}
	id.Recovering = true
	if err := id.save(dir); err != nil {
		return Recovery{}, err
	}
	report, err := restartAlone(ctx, n, group, &next)
	if err != nil {
		return Recovery{}, err
	}
	// Remove any earlier request to rejoin, because it would make the only member of the new
	// cluster discard its data.
	if err := os.Remove(filepath.Join(dir, rejoinFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Recovery{}, err
	}
	return report, next.save(dir)
}

// recoverable returns the identity of a data directory, or the reason why it must not be recovered.
func recoverable(ctx context.Context, dir string) (identity, error) {
	id, err := loadIdentity(dir)
	if err != nil {
		return id, err
	}
	if id.Cluster == 0 {
		return id, errNoCluster(dir)
	}
	if others := runningMembers(ctx, &id); len(others) > 0 {
		return id, fmt.Errorf("%s can still be reached, so nothing was changed; if \"cluster status\" there shows a quorum, the cluster needs no recovery; "+
			"otherwise, stop all surviving machines, and recover the machine with the newest change", strings.Join(others, " and "))
	}
	return id, nil
}

// IsOnlyMember reports whether a data directory belongs to a cluster without any other member. It
// reads neither the log nor the records, which may be damaged.
func IsOnlyMember(dir string) bool {
	id, err := loadIdentity(dir)
	return err == nil && id.Cluster != 0 && id.Name != "" && len(id.Others) == 0
}

// IsRejoining reports whether the member in a data directory has a rejoin requested or in progress.
// Such a member replaces its log and records before it takes part in its cluster again.
func IsRejoining(dir string) bool {
	id, err := loadIdentity(dir)
	return err == nil && id.Cluster != 0 && (id.Replaces != 0 || rejoinRequested(dir))
}

// Salvage restarts the log of a cluster of one member after its data directory has lost data.
// Unlike Recover, it keeps the IDs of the member and the cluster.
func Salvage(ctx context.Context, n *node.Node, dir string, group uint32) error {
	if !IsOnlyMember(dir) {
		return fmt.Errorf("%s is not the only machine of its cluster; %s", dir, DamageAdvice)
	}
	id, err := loadIdentity(dir)
	if err == nil {
		_, err = restartAlone(ctx, n, group, &id)
	}
	return err
}

// restartAlone starts a new log and a new membership record, in which the member with the given
// identity is the only member.
func restartAlone(ctx context.Context, n *node.Node, group uint32, id *identity) (Recovery, error) {
	members, err := json.Marshal(membership{Version: uint64(time.Now().UnixNano()), Formed: true, Members: []member{{ID: id.Member, Name: id.Name}}})
	if err != nil {
		return Recovery{}, err
	}
	replica, err := replicated.OpenOffline(ctx, n, group)
	if err != nil {
		return Recovery{}, err
	}
	return replica.Recover(uint64(id.Member), membershipKey, members)
}

// runningMembers returns the names of the other members that answer.
func runningMembers(ctx context.Context, id *identity) (names []string) {
	keys, err := peers.ReadSecrets(id.Secret)
	if err != nil {
		// Without the secret, the other members cannot be queried.
		return nil
	}
	client := peers.NewClient(keys, func() peers.Greeting { return peers.Greeting{Format: peers.CurrentFormat, Cluster: uint64(id.Cluster)} })
	defer client.Close()
	for _, name := range id.Others {
		var h hello
		_, err := callJSON(ctx, client, name, helloPath, nil, &h)
		if err == nil && h.Cluster == id.Cluster || errors.As(err, new(*peers.ResponseError)) {
			names = append(names, name)
		}
	}
	return names
}
