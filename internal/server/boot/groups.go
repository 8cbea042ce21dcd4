package boot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Empty Elliptics groups look like a new store. The checks in this file use a bare client, because
// even reading through a store records the groups' topology in them.

// These timeouts limit how long one attempt waits for connections, and for answers.
const (
	connectTimeout = 2 * time.Second
	surveyTimeout  = 5 * time.Second
)

// storeKeys name the records of which a store has at least one, once it has had images, logins, or
// the files of the storage driver. No command that only reads creates them.
var storeKeys = []string{db.CatalogList, exposure.MarkerKey, format.DirKey("/")}

// survey describes what the configured groups hold in the registry's namespace.
type survey struct {
	hasStore bool
	empty    int // the number of groups that have answered without a store
	// found lists the groups of all connected nodes, including those that are not configured.
	found       []uint32
	unreachable int // the number of known nodes without a connection
}

func surveyGroups(ctx context.Context, client *elliptics.Client, p *config.Parameters) (s survey) {
	answers := make([]error, len(p.Groups))
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for i, group := range p.Groups {
		asking.Go(func() {
			answers[i] = findStore(ctx, client, group, p.Namespace)
			if answers[i] == nil {
				cancel() // A silent group must not delay the start.
			}
		})
	}
	asking.Wait()
	for _, node := range client.Remotes() {
		if node.Connections == 0 {
			s.unreachable++
		}
		for _, backend := range node.Backends {
			if !backend.Disabled {
				s.found = append(s.found, backend.Group)
			}
		}
	}
	s.found = distinct.Sorted(s.found)
	s.hasStore = slices.Contains(answers, nil)
	s.empty = len(slices.DeleteFunc(answers, func(err error) bool { return !errors.Is(err, elliptics.ErrNotFound) }))
	return s
}

// isEmpty reports whether a majority of so many groups has answered, and none has a store. If all
// have answered, an unreachable node belongs to one of them, and may hold its records.
func (s survey) isEmpty(groups int) bool {
	mayMissRecords := s.empty == groups && s.unreachable > 0
	return !s.hasStore && s.empty > groups/2 && !mayMissRecords
}

// findStore returns nil if a group has a store, and elliptics.ErrNotFound if none of its connected
// nodes has. It asks every node, because records may not have moved to their owners yet.
func findStore(ctx context.Context, client *elliptics.Client, group uint32, namespace string) error {
	backends := client.Backends(group)
	if len(backends) == 0 {
		return elliptics.ErrNoRoute
	}
	result := error(elliptics.ErrNotFound)
	for _, backend := range backends {
		session := client.NewSession(group).WithNamespace(namespace).WithBackend(backend)
		for _, key := range storeKeys {
			_, err := session.Lookup(ctx, session.Key(key))
			if err == nil {
				return nil
			}
			if !errors.Is(err, elliptics.ErrNotFound) {
				result = err
			}
		}
	}
	return result
}

// GroupsHoldStore reports whether one of the configured groups shows images or logins.
func GroupsHoldStore(ctx context.Context, client *elliptics.Client, p *config.Parameters) bool {
	return surveyGroups(ctx, client, p).hasStore
}

// CheckDefaultGroups refuses to create a store in the default group alone if the nodes have
// several groups, whose operator expects a copy in each.
func CheckDefaultGroups(ctx context.Context, client *elliptics.Client, s *config.Settings) error {
	if !s.OmitsGroups() {
		return nil
	}
	return surveyGroups(ctx, client, &s.Storage).checkDefaultGroups()
}

func (s survey) checkDefaultGroups() error {
	if s.empty == 0 || len(s.found) < 2 {
		return nil
	}
	groups := strings.ReplaceAll(fmt.Sprint(s.found), " ", ", ")
	return exposure.Refusal(fmt.Sprintf("the nodes have several groups, but a new store would use only group 1; "+
		`add this line to storage.elliptics: "groups: %s" for a copy in each, or "groups: [1]" for a single copy`, groups))
}

// checkGroups blocks until it knows that the groups neither have lost the store that a marker file
// records, nor would get a new store with a single copy by accident. It writes nothing.
func (l *Loader) checkGroups(ctx context.Context) (err error) {
	if l.settings.GroupsMarker == "" && !l.settings.OmitsGroups() {
		return nil
	}
	cfg, err := l.settings.Storage.ClientConfig(l.log)
	if err != nil {
		return err
	}
	client, err := elliptics.New(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return l.await(ctx, func() error {
		connecting, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		_ = client.Wait(connecting, l.settings.Storage.Groups...) // The survey notices what is missing.
		found := surveyGroups(ctx, client, &l.settings.Storage)
		if !found.hasStore {
			_ = client.Settle(connecting)
			found = surveyGroups(ctx, client, &l.settings.Storage)
		}
		return l.judge(found)
	})
}

// judge returns errNoGroups if a later survey may know more.
func (l *Loader) judge(s survey) error {
	p, marker := &l.settings.Storage, l.settings.GroupsMarker
	isEmpty := s.isEmpty(len(p.Groups))
	switch {
	case s.hasStore:
		return nil
	case marker != "" && isEmpty:
		return fmt.Errorf("the groups held a store before, but their namespace %s is now empty: mount the nodes' disks, or correct storage.elliptics; "+
			"for a new, empty store, remove %s", p.Namespace, marker)
	case marker != "":
		return fmt.Errorf("%w: start their nodes, or for a new, empty store, remove %s", errNoGroups, marker)
	}
	if err := s.checkDefaultGroups(); err != nil {
		return err
	}
	if !isEmpty && len(p.Nodes) > 1 {
		return fmt.Errorf("%w: start their nodes, or set storage.elliptics.groups", errNoGroups)
	}
	return nil
}
