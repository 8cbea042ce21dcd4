package groupcheck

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
)

// Empty Elliptics groups look like a new store. The checks in this file use a bare client, because
// even reading through a store records the groups' topology in them.

// surveyTimeout limits how long a survey waits for answers.
const surveyTimeout = 5 * time.Second

// Survey describes what the configured groups hold in their namespace.
type Survey struct {
	HasStore bool
	empty    int // the number of groups that have answered without a store
	// found lists the groups of all connected nodes, including those that are not configured.
	found       []uint32
	unreachable int // the number of known nodes without a connection
}

// AwaitSurvey is like SurveyGroups for a new client. It waits up to timeout for the connections.
func AwaitSurvey(ctx context.Context, client *elliptics.Client, p *config.Parameters, storeKeys []string, timeout time.Duration) Survey {
	connecting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = client.Wait(connecting, p.Groups...) // The survey notices what is missing.
	if s := SurveyGroups(ctx, client, p, storeKeys); s.HasStore {
		return s
	}
	_ = client.Settle(connecting)
	return SurveyGroups(ctx, client, p, storeKeys)
}

// SurveyGroups looks for a store, which has at least one of storeKeys.
func SurveyGroups(ctx context.Context, client *elliptics.Client, p *config.Parameters, storeKeys []string) (s Survey) {
	answers := make([]error, len(p.Groups))
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for i, group := range p.Groups {
		asking.Go(func() {
			answers[i] = findStore(ctx, client, group, p.Namespace, storeKeys)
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
	s.HasStore = slices.Contains(answers, nil)
	s.empty = len(slices.DeleteFunc(answers, func(err error) bool { return !errors.Is(err, elliptics.ErrNotFound) }))
	return s
}

// IsEmpty reports whether a majority of so many groups has answered, and none has a store. If all
// have answered, an unreachable node belongs to one of them, and may hold its records.
func (s Survey) IsEmpty(groups int) bool {
	mayMissRecords := s.empty == groups && s.unreachable > 0
	return !s.HasStore && s.empty > groups/2 && !mayMissRecords
}

// IsSilent reports whether no group has answered.
func (s Survey) IsSilent() bool { return !s.HasStore && s.empty == 0 }

// findStore returns nil if a group has a store, and elliptics.ErrNotFound if none of its connected
// nodes has. It asks every node, because records may not have moved to their owners yet.
func findStore(ctx context.Context, client *elliptics.Client, group uint32, namespace string, storeKeys []string) error {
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

// CheckDefaultGroups is for a configuration without the key groups. It refuses to create a store in
// the default group alone if the nodes have several groups, whose operator expects a copy in each.
func (s Survey) CheckDefaultGroups() error {
	if s.empty == 0 || len(s.found) < 2 {
		return nil
	}
	groups := strings.ReplaceAll(fmt.Sprint(s.found), " ", ", ")
	return fmt.Errorf("the nodes have several groups, but a new store would use only group 1; "+
		`add this line to storage.elliptics: "groups: %s" for a copy in each, or "groups: [1]" for a single copy`, groups)
}
