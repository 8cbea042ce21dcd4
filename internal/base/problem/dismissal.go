package problem

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
)

var dismissalUnused = Define("dismissal-unused", Notice)

// Dismissible returns the problem with an ID, by which an operator can dismiss it if its cause is
// deliberate. subject says what the problem concerns, so that a dismissal does not hide other
// problems of its kind. It must be the same after a restart.
func (p Problem) Dismissible(subject string) Problem {
	sum := sha256.Sum256([]byte(subject))
	p.ID = fmt.Sprintf("%s:%x", p.Code, sum[:4])
	p.Remedy += fmt.Sprintf(` If this is deliberate, run "dismiss %s".`, p.ID)
	return p
}

// DismissiblePart is like Dismissible for one of several clients or images. Each has a problem of
// its own, so that its dismissal holds while the others come and go. whole is the subject under
// which earlier versions dismissed all of them together.
func (p Problem) DismissiblePart(subject, whole string) Problem {
	p.wholeID = p.Dismissible(whole).ID
	return p.Dismissible(subject)
}

var idSyntax = regexp.MustCompile(`^([a-z-]+):[0-9a-f]{8}$`)

// IsID reports whether a text has the form of a Problem.ID, and begins with a defined code.
func IsID(text string) bool {
	match := idSyntax.FindStringSubmatch(text)
	return match != nil && slices.ContainsFunc(kinds, func(k Kind) bool { return k.Code == match[1] })
}

// Dismiss turns the problems that have one of the IDs into notices.
func Dismiss(problems []Problem, ids []string) {
	for i, p := range problems {
		if p.wholeID != "" && slices.Contains(ids, p.wholeID) {
			p.ID = p.wholeID
		}
		if p.ID != "" && slices.Contains(ids, p.ID) {
			p.Remedy = fmt.Sprintf(`This was dismissed. To make it a problem again, run "dismiss --undo %s".`, p.ID)
			problems[i] = p.AsNotice()
		}
	}
}

// UnusedDismissals returns a notice if any of the dismissed IDs matches none of the notices. Such
// an ID is mistyped, or would silence its problem if that returned.
func UnusedDismissals(notices []Problem, ids []string) []Problem {
	unused := slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		return slices.ContainsFunc(notices, func(p Problem) bool { return p.ID == id })
	})
	if len(unused) == 0 {
		return nil
	}
	return []Problem{dismissalUnused.New("These dismissed IDs match no current problem: "+Examples(unused),
		`If such a problem returns, it is only a notice. Unless you want that, run "dismiss --undo ID".`)}
}
