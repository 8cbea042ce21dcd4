package web

import "net/http"

// The actions that a Viewer may have in a repository.
const (
	Pull   = "pull"
	Push   = "push"
	Delete = "delete"
)

// Viewer is who looks at a page.
type Viewer struct {
	Name string // "" for somebody who has not signed in
	// ByToken says that the viewer has signed in with a token. It makes no others, which
	// could do more or live longer.
	ByToken bool
	// Users says that there are names to sign in with.
	Users bool
	// May reports whether the viewer may pull from, push to, or delete from a
	// repository.
	May func(action, repository string) bool
	// Admin may see nodes, disks, and the space of everything.
	Admin bool
	// Why says in one sentence why nothing can be changed here; "" if it can.
	Why string
	// Refused says why the login of a program does not count; "" if it does, or there
	// is none.
	Refused string
}

func (v *Viewer) mayPull(repository string) bool { return v.May(Pull, repository) }

// mayDelete reports whether the viewer may delete, which needs a way back: see
// mayRestore.
func (v *Viewer) mayDelete(repository string) bool {
	return v.Why == "" && v.May(Delete, repository)
}

// mayRestore reports whether the viewer may see and restore what was deleted.
func (v *Viewer) mayRestore(repository string) bool {
	return v.Why == "" && v.May(Push, repository) && v.May(Delete, repository)
}

// Sessions sign people in. Their cookie counts below /ui/ only.
type Sessions interface {
	// Viewer returns who sends a request. It never fails: somebody unknown is
	// anonymous.
	Viewer(r *http.Request) *Viewer
	// Providers are the names of other ways to sign in, with their addresses.
	Providers(r *http.Request) []Provider
	// Login checks a name and a password, and sets the cookie. Its error is a
	// sentence for the person.
	Login(w http.ResponseWriter, r *http.Request, name, password string) error
	// Logout ends the session and removes the cookie.
	Logout(w http.ResponseWriter, r *http.Request) error
}

// Provider is a service that people sign in with.
type Provider struct {
	Name string `json:"name"`
	URL  string `json:"url"`
}
