package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// clustered describes how to start a cluster of this project's registry. The members reach each
// other over TCP with TLS. The benchmark sends its requests to the leader if toLeader is set, and
// otherwise to a Raft follower. A follower needs an extra round trip to the leader for each write
// and each read barrier.
func clustered(name, binary string, members int, toLeader bool) kind {
	return kind{name, func(ctx context.Context, with setup) (*server, error) {
		c := cluster{binary: binary, setup: with}
		c.term = c.highestTerm
		err := c.start(ctx, members)
		if err == nil {
			err = c.choose(ctx, toLeader)
		}
		if err != nil {
			return nil, errors.Join(err, c.stop())
		}
		return &c.server, nil
	}}
}

type cluster struct {
	server
	setup
	binary string
	// names holds the address at which each member listens for the other members, and urls holds
	// each member's URL for clients.
	names, urls []string
}

func (c *cluster) configOf(member int) string {
	return filepath.Join(c.dir, fmt.Sprintf("member-%d.yml", member))
}

// start starts the members and waits until all of them accept requests.
func (c *cluster) start(ctx context.Context, members int) error {
	secret, err := exec.CommandContext(ctx, c.binary, "cluster", "secret").Output()
	if err != nil {
		return err
	}
	file := filepath.Join(c.dir, "secret")
	if err := os.WriteFile(file, secret, 0o600); err != nil {
		return err
	}
	addresses := make([]string, 2*members)
	for i := range addresses {
		if addresses[i], err = freeAddress(); err != nil {
			return err
		}
	}
	c.names = addresses[:members]
	for i, addr := range addresses[members:] {
		storage := fmt.Sprintf("elliptics:\n    embedded: %s\n    cluster: [%s]\n    clusterlisten: %s\n    secret: %s\n",
			filepath.Join(c.dir, fmt.Sprint("data-", i)), strings.Join(c.names, ", "), c.names[i], file)
		if err := os.WriteFile(c.configOf(i), c.configuration(addr, storage+c.rules), 0o600); err != nil {
			return err
		}
		p, err := startProcess(c.dir, fmt.Sprint("member-", i), c.cert.trustEnv(), c.binary, "serve", "--config", c.configOf(i))
		if err != nil {
			return err
		}
		url := "http://" + addr
		if c.cert != nil {
			url = "https://" + addr
		}
		c.urls = append(c.urls, url)
		c.processes = append(c.processes, p)
	}
	for i, p := range c.processes {
		if err := p.await(ctx, c.urls[i], c.cert, 0); err != nil {
			return err
		}
	}
	return nil
}

// member is a machine in the output of "cluster status".
type member struct {
	Name  string
	Leads bool
	Term  uint64
}

func (c *cluster) members(ctx context.Context) ([]member, error) {
	text, err := exec.CommandContext(ctx, c.binary, "cluster", "status", "--json", "--config", c.configOf(0)).Output()
	if err != nil {
		return nil, fmt.Errorf("cluster status: %w", err)
	}
	var status struct{ Machines []member }
	if err := json.Unmarshal(text, &status); err != nil {
		return nil, fmt.Errorf("cluster status: %w", err)
	}
	return status.Machines, nil
}

// highestTerm returns the Raft term, which increases with each election.
func (c *cluster) highestTerm(ctx context.Context) (term uint64, err error) {
	members, err := c.members(ctx)
	for _, m := range members {
		term = max(term, m.Term)
	}
	return term, err
}

// choose selects the member that receives the requests: the leader if wantLeader is true, and
// otherwise a follower.
func (c *cluster) choose(ctx context.Context, wantLeader bool) error {
	members, err := c.members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		if i := slices.Index(c.names, m.Name); i >= 0 && m.Leads == wantLeader {
			c.url = c.urls[i]
			c.config = c.configOf(i)
			return nil
		}
	}
	return fmt.Errorf("\"cluster status\" lists no member with the wanted role (leader or follower): %+v", members)
}
