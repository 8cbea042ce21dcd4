package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
)

const (
	compareStepPath = "/compare/step"

	// compareStepTimeout limits the time for comparing one range of records on behalf of a CLI
	// command.
	compareStepTimeout = 2 * time.Minute
)

// Comparison is the result of comparing all records of one member with the records of the other
// members.
type Comparison struct {
	Finished time.Time `json:"finished"`
	Records  int       `json:"records"` // number of records that were compared with at least one other member
	// NotCompared names the members that were skipped because they were unreachable, or were
	// receiving a snapshot.
	NotCompared []string `json:"notCompared,omitempty"`
	// Differing names the members whose records differ from this member's.
	Differing []string `json:"differing,omitempty"`
	// Diverged names the members, possibly including this one, whose records differ from those of a
	// majority of the voters.
	Diverged []string `json:"diverged,omitempty"`
}

// coversAnother reports whether at least one other member was compared completely. It also returns
// true if the cluster has no other members.
func (c *Comparison) coversAnother(otherMembers int) bool {
	return otherMembers == 0 || len(c.NotCompared) < otherMembers
}

// undecided returns the names of the members whose records differ from this member's records. It
// omits the members in c.Diverged, which are already known to be the wrong side.
func (c *Comparison) undecided() []string {
	return slices.DeleteFunc(slices.Clone(c.Differing), func(name string) bool { return slices.Contains(c.Diverged, name) })
}

// LastComparison returns the last comparison that this member has finished since it started, or
// nil.
func (c *Cluster) LastComparison() *Comparison {
	pass := c.store.LastComparison()
	if pass == nil {
		return nil
	}
	return new(c.describeComparison(pass))
}

func (c *Cluster) describeComparison(pass *replicated.Comparison) Comparison {
	var machines []State
	if watched := c.Watched(); watched != nil {
		machines = watched.Machines
	}
	names := func(members []uint64) (names []string) {
		for _, id := range members {
			if i := slices.IndexFunc(machines, func(m State) bool { return m.ID == ID(id) }); i >= 0 {
				names = append(names, machines[i].Name)
			} else {
				names = append(names, ID(id).String())
			}
		}
		return names
	}
	return Comparison{pass.Finished, pass.Records, names(pass.NotCompared), names(pass.Differing), names(pass.Diverged)}
}

// compareStep is the request and the response at compareStepPath. The CLI command sends one request
// for each range of records, so that each call is short and an interrupted command leaves nothing
// running.
type compareStep struct {
	Enforce bool
	Pass    replicated.Comparison
	Result  Comparison // the outcome of the comparison so far; set only in the response
}

// Compare makes the running member compare all its records with those of the other members. If
// enforce is true, each member whose records differ from the majority's stops taking part in the
// cluster.
func (c Control) Compare(ctx context.Context, enforce bool) (Comparison, error) {
	client, address, err := c.connect()
	if err != nil {
		return Comparison{}, err
	}
	defer client.Close()
	step := compareStep{Enforce: enforce}
	for step.Pass.Finished.IsZero() {
		var next compareStep
		ctx, cancel := context.WithTimeout(ctx, compareStepTimeout)
		_, err := exchangeJSON(ctx, client, address, compareStepPath, step, &next)
		cancel()
		if err != nil {
			return Comparison{}, fmt.Errorf("cannot compare records with the other machines: %w", err)
		}
		step = next
	}
	return step.Result, nil
}

// handleComparison adds the handler that Control.Compare calls.
func (c *Cluster) handleComparison(mux *http.ServeMux) {
	mux.HandleFunc("POST "+compareStepPath, c.whenReady(func(w http.ResponseWriter, r *http.Request) {
		var step compareStep
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<16)).Decode(&step); err != nil {
			http.Error(w, "invalid request", http.StatusBadRequest)
			return
		}
		if err := c.store.CompareNextRange(r.Context(), &step.Pass, step.Enforce); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		step.Result = c.describeComparison(&step.Pass)
		reply(w, step)
	}))
}
