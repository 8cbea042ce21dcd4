package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

// Recover makes the stopped replica in a data directory a new cluster, after most machines of its cluster
// were lost for good. Last is when the newest change was made that this machine knows.
func Recover(ctx context.Context, n *node.Node, dir string, group uint32) (last time.Time, err error) {
	id, err := loadIdentity(dir)
	if err != nil {
		return last, err
	}
	if id.Cluster == 0 {
		return last, fmt.Errorf("%s belongs to no cluster; start the registry with --cluster and --secret", dir)
	}
	if others := alive(ctx, &id); len(others) > 0 {
		return last, fmt.Errorf("%s can still be reached: start this machine, and take lost ones out with cluster remove; if most are lost, stop all that are left, and recover the one with the newest changes", strings.Join(others, " and "))
	}
	next := identity{Member: newID(), Cluster: newID(), Founder: true, Address: id.Address, Secret: id.Secret, Name: id.Name}
	r, err := json.Marshal(roster{Version: uint64(time.Now().UnixNano()), Formed: true, Members: []member{{ID: next.Member, Name: id.Name}}})
	if err != nil {
		return last, err
	}
	if last, err = replicated.Recover(ctx, n, group, uint64(next.Member), rosterNote, r); err != nil {
		return last, err
	}
	return last, next.save(dir)
}

// alive names the other machines of the cluster that answer.
func alive(ctx context.Context, id *identity) (names []string) {
	keys, err := peers.ReadSecrets(id.Secret)
	if err != nil {
		return nil // they cannot be asked
	}
	client := peers.NewClient(keys, func() peers.Greeting { return peers.Greeting{Format: 1, Cluster: uint64(id.Cluster)} })
	defer client.Close()
	for _, name := range id.Others {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		var h hello
		err := callJSON(ctx, client, name, helloPath, nil, &h)
		cancel()
		var refused *peers.ResponseError
		if err == nil && h.Cluster == id.Cluster || errors.As(err, &refused) {
			names = append(names, name)
		}
	}
	return names
}
