package peers

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// Format is a version of the protocol between members. A process works with peers of OldestFormat
// or any later format.
type Format uint64

const (
	// OldestFormat is the format of the previous release.
	OldestFormat Format = 4
	// CurrentFormat is the format that this version announces.
	CurrentFormat Format = 5
)

// Greeting identifies the sending process in every request and response. Later versions may add
// fields.
type Greeting struct {
	Format  Format // the newest format that the process understands
	Cluster uint64 // the cluster's ID, or 0 before the process has joined one
	Member  uint64 // the member's ID, or 0 if it has none
	Process uint64 // random ID of the process; tells apart processes that run on copies of one data directory
}

const (
	greetingHeader = "Elliptics-Member"
	toHeader       = "Elliptics-To"
)

// GreetingOf returns the greeting in the header of a request or a response.
func GreetingOf(h http.Header) (g Greeting, err error) {
	if json.Unmarshal([]byte(h.Get(greetingHeader)), &g) != nil {
		return Greeting{}, fmt.Errorf("the header %s is missing or malformed", greetingHeader)
	}
	return g, nil
}

func (g Greeting) add(h http.Header) {
	b, _ := json.Marshal(g) // Marshaling integers cannot fail.
	h.Set(greetingHeader, string(b))
}
