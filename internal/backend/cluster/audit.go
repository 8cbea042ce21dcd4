package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

const (
	auditPath = "/members/audit"
	// maxAuditResult limits a member's result, in bytes. A search reads 8 MiB of the member's log.
	maxAuditResult = 16 << 20
)

var errNoAuditSearch = errors.New("it runs an earlier version, which shows them only on its own page")

// AuditSearch searches this member's audit log. The cluster does not interpret the documents.
type AuditSearch func(query json.RawMessage) (result json.RawMessage, err error)

// AuditAnswer is one member's answer to SearchAudit.
type AuditAnswer struct {
	Machine string
	Result  json.RawMessage
	Err     error // why there is no result, as a clause for the operator
}

// ServeAudit sets the function that answers SearchAudit on this member.
func (c *Cluster) ServeAudit(search AuditSearch) { c.audit.Store(&search) }

// SearchAudit sends a query to all members, including this one, and returns an answer for each,
// sorted by name. It waits at most three seconds for the other members, and needs no quorum.
func (c *Cluster) SearchAudit(ctx context.Context, query json.RawMessage) []AuditAnswer {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	own := c.identity()
	isOwn := func(m member) bool { return m.ID == own.Member || m.ID == own.Replaces }
	others := slices.DeleteFunc(slices.Clone(c.membership().Members), isOwn)
	answers := make([]AuditAnswer, len(others))
	var calls sync.WaitGroup
	for i, m := range others {
		calls.Go(func() {
			result, err := c.askForAudit(ctx, m.ID, query)
			answers[i] = AuditAnswer{Machine: displayName(m.Name), Result: result, Err: err}
		})
	}
	result, err := c.searchOwnAudit(query)
	calls.Wait()
	answers = append(answers, AuditAnswer{Machine: c.Self().Name, Result: result, Err: err})
	slices.SortFunc(answers, func(a, b AuditAnswer) int { return strings.Compare(a.Machine, b.Machine) })
	return answers
}

func (c *Cluster) askForAudit(ctx context.Context, id ID, query json.RawMessage) (result json.RawMessage, err error) {
	response, err := c.network.Call(ctx, uint64(id), auditPath, bytes.NewReader(query))
	if refusal, ok := errors.AsType[*peers.ResponseError](err); ok && refusal.Status == http.StatusNotFound {
		return nil, errNoAuditSearch
	}
	if err == nil {
		defer response.Body.Close()
		err = json.NewDecoder(io.LimitReader(response.Body, maxAuditResult)).Decode(&result)
	}
	if err != nil {
		return nil, fmt.Errorf("it did not answer (%s)", reason(err))
	}
	return result, nil
}

func (c *Cluster) searchOwnAudit(query json.RawMessage) (json.RawMessage, error) {
	search := c.audit.Load()
	if search == nil {
		return nil, errStarting
	}
	return (*search)(query)
}

func (c *Cluster) serveAudit(w http.ResponseWriter, r *http.Request) {
	var query json.RawMessage
	if !readJSON(w, r, &query) {
		return
	}
	result, err := c.searchOwnAudit(query)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	reply(w, result)
}
