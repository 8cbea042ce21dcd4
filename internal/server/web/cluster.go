package web

import (
	"fmt"
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Cluster describes the state of the storage.
//
// It has its own address, and is also a part of Status.
type Cluster struct {
	Status  string   `json:"status"`            // one of ok, degraded, and unavailable
	Reasons []string `json:"reasons,omitempty"` // why the status is not ok
	// The number of replicas that must respond.
	Needed    int       `json:"replicas_needed"`    // the quorum: how many replicas must be reachable
	Machines  []Machine `json:"machines,omitempty"` // the members of a cluster, each with a replica
	Advice    string    `json:"advice,omitempty"`   // the cluster's fault tolerance, and what to do next
	Replicas  []Replica `json:"replicas" jsonschema:"nullable"`
	Nodes     []Node    `json:"nodes"`
	Disks     []Disk    `json:"disks,omitempty"` // the disks of the nodes in this process
	Checks    []Check   `json:"checks,omitempty"`
	Collected time.Time `json:"collected,omitzero"` // the time of the last garbage collection
	Upstream  []string  `json:"upstream,omitempty"` // the registries that this one mirrors

	Bucket    *bucket.Status  `json:"bucket,omitempty"`    // the status of the backup to the bucket
	Following []follow.Status `json:"following,omitempty"` // the registries that this one follows
	Tasks     []task.Status   `json:"tasks,omitempty"`     // the background tasks of this process
}

// Machine describes a member of a cluster.
type Machine struct {
	Name     string `json:"name"`
	Role     string `json:"role"` // one of leader, voter, and learner
	Votes    bool   `json:"votes"`
	Up       bool   `json:"up"`
	Complete bool   `json:"complete"` // it is in sync
	State    string `json:"state"`    // a human-readable description of the member's state
	// The number of log entries that it is behind.
	Lag      uint64 `json:"lag"`                 // how many Raft log entries the member lags behind the most advanced one; valid only if Up
	DiskFree int64  `json:"disk_free,omitempty"` // the free disk space in bytes
	DiskSize int64  `json:"disk_size,omitempty"` // the disk's capacity in bytes; 0 if it is unknown
	// When it last compared its data with the other members.
	Compared time.Time `json:"compared,omitzero"` // when the member last compared its data with the other members
}

// Replica describes a group of nodes that holds one copy of all data.
//
// It is a group of nodes that stores one complete copy of the registry's data.
type Replica struct {
	Group uint32 `json:"group"`
	State string `json:"state"` // as in /readyz: up, backfilling, partial, full, read-only, or away
}

// Node describes an Elliptics node.
type Node struct {
	Address string   `json:"address"`
	Up      bool     `json:"up"`
	Groups  []uint32 `json:"groups"`
	Error   string   `json:"error,omitempty"` // why the node is unreachable
}

// Disk describes the disk of an embedded node, in bytes.
type Disk struct {
	Group uint32 `json:"group"`
	Used  int64  `json:"used"` // bytes that the registry uses
	Free  int64  `json:"free"` // the free space in bytes
	Size  int64  `json:"size"` // the capacity in bytes
}

// Check describes the last run of a command such as fsck.
type Check struct {
	Command  string    `json:"command"` // such as "fsck"
	Ended    time.Time `json:"ended"`
	Repaired int64     `json:"repaired"`
	Left     int64     `json:"left"` // the number of problems that it could not repair
}

// up returns the number of replicas that are reachable and have all of the data.
func (c *Cluster) up() (n int) {
	for _, r := range c.Replicas {
		if r.State != "away" && r.State != "backfilling" && r.State != "partial" {
			n++
		}
	}
	return n
}

// IsSingleServer reports whether all data is on one disk of this process.
func (c *Cluster) IsSingleServer() bool {
	return len(c.Machines) == 0 && len(c.Replicas) == 1 && len(c.Nodes) <= 1 && len(c.Disks) == 1
}

// Summary returns a count such as "2 of 3 machines", or "" for a single server.
func (c *Cluster) Summary() string {
	if len(c.Machines) > 1 {
		up := 0
		for _, m := range c.Machines {
			if m.Up {
				up++
			}
		}
		return fmt.Sprintf("%d of %d machines", up, len(c.Machines))
	}
	if len(c.Replicas) == 1 {
		return ""
	}
	return fmt.Sprintf("%d of %d replicas", c.up(), len(c.Replicas))
}

func (h *Handler) cluster(r *route.Request) (*route.Page, error) {
	if h.opt.Cluster == nil {
		return nil, route.ErrUnknownRoute
	}
	if !r.Viewer.Admin {
		return nil, route.NewProblem(http.StatusForbidden, "This page requires the admin permission.")
	}
	c := h.opt.Cluster(r.Context())
	return &route.Page{Title: "Storage and tasks", Section: "status", Template: "cluster.html", View: &c}, nil
}
