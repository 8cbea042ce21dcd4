package peers

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// Greeting is what a process says of itself with each request and each response. Later versions may
// say more.
type Greeting struct {
	Format  uint64 // newest version of what members send each other that the process knows
	Cluster uint64 // 0: none yet
	Member  uint64 // 0: none yet
	Start   uint64 // how often the member has been started
	Process uint64 // random; other processes with the same data have another one
}

const (
	greetingHeader = "Elliptics-Member"
	toHeader       = "Elliptics-To"
)

// GreetingOf returns the greeting in the header of a request or a response.
func GreetingOf(h http.Header) (g Greeting, err error) {
	if json.Unmarshal([]byte(h.Get(greetingHeader)), &g) != nil {
		return Greeting{}, fmt.Errorf("the header %s is missing or damaged", greetingHeader)
	}
	return g, nil
}

func (g Greeting) add(h http.Header) {
	b, _ := json.Marshal(g) // numbers always work
	h.Set(greetingHeader, string(b))
}
