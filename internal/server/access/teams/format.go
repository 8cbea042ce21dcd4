package teams

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// entry is the value of a list entry, in JSON. The entry's name is its ID.
type entry struct {
	ID      string    `json:"id"`
	Parent  string    `json:"parent,omitempty"`
	Created time.Time `json:"created"`

	Namespace string `json:"namespace,omitempty"` // only in a root

	Member string      `json:"member,omitempty"`
	Role   policy.Role `json:"role,omitempty"`
	binding
}

// binding ties a membership to one holder of a name. It is zero for members that match by name.
type binding struct {
	Account string `json:"account,omitempty"` // see accounts.Account.Origin
	Robot   string `json:"robot,omitempty"`   // the random ID of a team's robot
}

// idLength is the number of hexadecimal digits in an ID, as for tokens.
const idLength = 16

// RobotID distinguishes a team's robot from others that have had its name. Tokens store it.
type RobotID struct {
	Team  string `json:"id"`
	Robot string `json:"robot"`
}
