package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

const (
	statusPath = "/members/status"
	removePath = "/members/remove"
	cancelPath = "/members/cancel-removal"
	// commandTimeout bounds how long a command waits for the running registry.
	commandTimeout = 30 * time.Second
)

// Remove requests the removal of the named member. The leader removes the member once the remaining
// members have proved that they store every chunk.
func (c *Cluster) Remove(ctx context.Context, name string) error {
	return c.changeMember(ctx, removePath, name, func(m *State) bool { return !m.Leaving }, func(ms *membership, m *member) error {
		if !m.Leaving && ms.staying() == 1 {
			return errors.New("the last machine cannot be removed")
		}
		m.Leaving = true
		return nil
	})
}

// CancelRemoval withdraws the request to remove a member, if the removal has not finished yet.
func (c *Cluster) CancelRemoval(ctx context.Context, name string) error {
	return c.changeMember(ctx, cancelPath, name, func(m *State) bool { return m.Leaving }, func(ms *membership, m *member) error {
		switch {
		case !m.Leaving:
			return fmt.Errorf("%s is not being removed", quote(m.Name))
		case ms.named(m.Name) != nil:
			return fmt.Errorf("%s was replaced by a new member with the same name, so its removal cannot be cancelled", quote(m.Name))
		}
		m.Leaving, m.Draining = false, false
		return nil
	})
}

// changeMember applies change to the membership entry of the member that an operator has named. It
// passes name and prefer to Status.lookup to find that member.
//
// A member that is still catching up with the log cannot change the membership. It forwards the
// command to the leader instead, using path as the URL path.
func (c *Cluster) changeMember(ctx context.Context, path, name string, prefer func(*State) bool, change func(*membership, *member) error) error {
	s := c.Status(ctx)
	if leader := s.leaderAhead(); leader != nil {
		return c.forward(ctx, leader.ID, path+"?name="+url.QueryEscape(name))
	}
	// Fail at once without a quorum, because the change would only wait until it times out.
	if s.MayFail < 0 {
		return errors.New(s.Advice())
	}
	found, err := s.lookup(name, prefer)
	if err != nil {
		return err
	}
	return c.changeMembership(ctx, func(ms *membership) error {
		m := ms.find(found.ID)
		if m == nil {
			return fmt.Errorf("%s has already left the cluster; run \"cluster rejoin --export DIRECTORY\" on that machine to add it again", quote(found.Name))
		}
		return change(ms, m)
	})
}

// forward sends a command to another member, and returns its result.
func (c *Cluster) forward(ctx context.Context, to ID, target string) error {
	c.mu.Lock()
	address := c.addressOf(to)
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	_, err := exchangeJSON(ctx, c.client, address, target, struct{}{}, &struct{}{})
	if refusal, refused := errors.AsType[*peers.ResponseError](err); refused {
		return errors.New(refusal.Reason)
	}
	if err != nil {
		return fmt.Errorf("this machine is still catching up, and the leader %s does not answer (%s); run the command again", quote(address), reason(err))
	}
	return nil
}

// handleCommands registers the HTTP handlers for CLI commands that run on this machine.
func (c *Cluster) handleCommands(mux *http.ServeMux) {
	mux.HandleFunc("GET "+statusPath, c.whenReady(func(w http.ResponseWriter, r *http.Request) { reply(w, c.Status(r.Context())) }))
	for path, command := range map[string]func(context.Context, string) error{removePath: c.Remove, cancelPath: c.CancelRemoval} {
		mux.HandleFunc("POST "+path, c.whenReady(func(w http.ResponseWriter, r *http.Request) {
			if err := command(r.Context(), r.URL.Query().Get("name")); err != nil {
				http.Error(w, err.Error(), http.StatusConflict)
				return
			}
			reply(w, struct{}{})
		}))
	}
}

// Control sends commands to the registry that runs on a data directory.
type Control struct {
	Dir string
	// Secret is the path of the cluster's secret. The default is the path that the registry was
	// last started with.
	Secret string
}

// Status calls Cluster.Status in the running registry.
func (c Control) Status(ctx context.Context) (s Status, err error) {
	err = c.send(ctx, statusPath, nil, &s)
	return s, err
}

// Remove calls Cluster.Remove in the running registry.
func (c Control) Remove(ctx context.Context, name string) error {
	return c.send(ctx, removePath+"?name="+url.QueryEscape(name), struct{}{}, &struct{}{})
}

// CancelRemoval calls Cluster.CancelRemoval in the running registry.
func (c Control) CancelRemoval(ctx context.Context, name string) error {
	return c.send(ctx, cancelPath+"?name="+url.QueryEscape(name), struct{}{}, &struct{}{})
}

// ErrNoCluster is wrapped by the errors for a data directory that has never belonged to a cluster,
// as in "/data belongs to no cluster; start the registry with --cluster and --secret".
var ErrNoCluster = errors.New("belongs to no cluster")

func errNoCluster(dir string) error {
	return fmt.Errorf("%s %w; start the registry with --cluster and --secret", dir, ErrNoCluster)
}

// connect returns a client for the registry, and the address of the registry.
func (c Control) connect() (client *peers.Client, address string, err error) {
	id, err := loadIdentity(c.Dir)
	if err != nil {
		return nil, "", err
	}
	if id.Address == "" {
		return nil, "", errNoCluster(c.Dir)
	}
	secrets, err := peers.ReadSecrets(cmp.Or(c.Secret, id.Secret))
	if err != nil {
		return nil, "", err
	}
	host, port, err := net.SplitHostPort(id.Address)
	if err != nil {
		return nil, "", err
	}
	if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
		host = "localhost"
	}
	greeting := func() peers.Greeting { return peers.Greeting{Format: peers.CurrentFormat, Cluster: uint64(id.Cluster)} }
	return peers.NewClient(secrets, greeting), net.JoinHostPort(host, port), nil
}

func (c Control) send(ctx context.Context, path string, request, response any) error {
	client, address, err := c.connect()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	_, err = exchangeJSON(ctx, client, address, path, request, response)
	refusal, refused := errors.AsType[*peers.ResponseError](err)
	switch {
	case refused:
		return errors.New(refusal.Reason)
	case errors.Is(err, peers.ErrWrongSecret):
		return fmt.Errorf("the registry on %s uses a different secret; if you have changed the secret file, reload the registry", c.Dir)
	case err != nil:
		return fmt.Errorf("the registry on %s does not answer; start it, or run this command on another machine: %w", c.Dir, err)
	}
	return nil
}
