package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// hello is what a machine says of itself.
type hello struct {
	Member    ID       `json:"member"`
	Cluster   ID       `json:"cluster,omitempty"`
	HasImages bool     `json:"hasImages,omitempty"`
	Names     []string `json:"names"` // with which it was started, sorted
}

// answer is what the machine with a name said.
type answer struct {
	name  string
	hello hello
	err   error // nil: it answered
}

// decision is what a machine does next: one of the fields is set.
type decision struct {
	form   bool   // a cluster
	join   string // the cluster of the machine with this name
	wait   string // why
	refuse string // to start, and why
}

// decide says how a machine gets into a cluster. All machines of a list come to the same
// conclusion, since what they say of themselves does not change until one of them forms a cluster.
func decide(own hello, answers []answer) decision {
	var clusters, images, waiting []string
	var cluster ID
	names := map[ID]string{}
	founder := own.Member
	for _, a := range answers {
		switch {
		case a.err != nil:
			waiting = append(waiting, fmt.Sprintf("%s (%s)", shown(a.name), reason(a.err)))
			continue
		case names[a.hello.Member] != "":
			waiting = append(waiting, fmt.Sprintf("%s (it is the same machine as %s)", shown(a.name), shown(names[a.hello.Member])))
		case !slices.Equal(a.hello.Names, own.Names):
			waiting = append(waiting, fmt.Sprintf("%s (it was started with another list: %s)", shown(a.name), list(a.hello.Names)))
		}
		names[a.hello.Member] = a.name
		if a.hello.Cluster != 0 && a.hello.Cluster != cluster {
			clusters, cluster = append(clusters, a.name), a.hello.Cluster
		}
		if a.hello.HasImages {
			images = append(images, a.name)
		}
		founder = min(founder, a.hello.Member)
	}
	switch {
	case len(clusters) > 1:
		return decision{refuse: fmt.Sprintf("%s belong to different clusters; name the machines of one", list(clusters))}
	case len(clusters) == 1 && own.HasImages:
		return decision{refuse: fmt.Sprintf("this machine has images of its own, and %s belongs to a cluster; clusters are never merged: export them, and start with an empty data directory", shown(clusters[0]))}
	case len(clusters) == 1:
		return decision{join: clusters[0]}
	case len(images) > 1:
		return decision{refuse: fmt.Sprintf("%s have images of their own, which are never merged: export those of all but one, and start these with an empty data directory", list(images))}
	case len(waiting) > 0:
		return decision{wait: strings.Join(waiting, ", ")}
	case names[own.Member] == "":
		return decision{wait: fmt.Sprintf("its own name: none of %s leads to this machine; all machines need the same list, with each of them", list(own.Names))}
	}
	if len(images) == 1 {
		for id, name := range names {
			if name == images[0] {
				founder = id
			}
		}
	}
	if founder != own.Member {
		return decision{wait: shown(names[founder]) + ", which forms the cluster"}
	}
	return decision{form: true}
}
