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
	// commandTimeout bounds what a command waits for the running process.
	commandTimeout = 30 * time.Second
)

// Remove takes the machine with a name out of the cluster. The leader does so once the others have
// everything.
func (c *Cluster) Remove(ctx context.Context, name string) error {
	names, err := addresses([]string{name})
	if err != nil {
		return err
	}
	if s := c.Status(ctx); s.MayFail < 0 { // the change would wait for a majority
		return errors.New(s.Advice())
	}
	return c.change(ctx, func(r *roster) error {
		m := r.named(names[0])
		if m == nil {
			m = r.called(name)
		}
		switch {
		case m == nil:
			return fmt.Errorf("no machine of the cluster has the name %s; see cluster status", name)
		case r.staying() == 1:
			return errors.New("the last machine cannot be removed")
		}
		m.Leaving = true
		return nil
	})
}

// handleCommands adds what commands on this machine call.
func (c *Cluster) handleCommands(mux *http.ServeMux) {
	whenReady := func(pattern string, f http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-c.ready:
				f(w, r)
			default:
				http.Error(w, "the registry is still starting; it waits for "+cmp.Or(c.Self().Waits, "its data"), http.StatusServiceUnavailable)
			}
		})
	}
	whenReady("GET "+statusPath, func(w http.ResponseWriter, r *http.Request) { reply(w, c.Status(r.Context())) })
	whenReady("POST "+removePath, func(w http.ResponseWriter, r *http.Request) {
		if err := c.Remove(r.Context(), r.URL.Query().Get("name")); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		reply(w, struct{}{})
	})
}

// StatusOf asks the registry that runs on a data directory.
func StatusOf(ctx context.Context, dir string) (s Status, err error) {
	return s, command(ctx, dir, statusPath, nil, &s)
}

// RemoveFrom has the registry that runs on a data directory Remove a machine.
func RemoveFrom(ctx context.Context, dir, name string) error {
	return command(ctx, dir, removePath+"?name="+url.QueryEscape(name), struct{}{}, &struct{}{})
}

func command(ctx context.Context, dir, path string, body, answer any) error {
	id, err := loadIdentity(dir)
	if err != nil {
		return err
	}
	if id.Address == "" {
		return fmt.Errorf("%s belongs to no cluster; start the registry with --cluster and --secret", dir)
	}
	keys, err := peers.ReadSecrets(id.Secret)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	client := peers.NewClient(keys, func() peers.Greeting { return peers.Greeting{Format: 1, Cluster: uint64(id.Cluster)} })
	defer client.Close()
	host, port, err := net.SplitHostPort(id.Address)
	if err != nil {
		return err
	}
	if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
		host = "localhost"
	}
	err = callJSON(ctx, client, net.JoinHostPort(host, port), path, body, answer)
	var refused *peers.ResponseError
	if errors.As(err, &refused) {
		return errors.New(refused.Reason)
	}
	if err != nil {
		return fmt.Errorf("the registry on %s does not answer; start it, or ask on another machine: %w", dir, err)
	}
	return nil
}
