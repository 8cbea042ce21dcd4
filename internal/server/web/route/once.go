package route

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"
)

// This file makes the forms of a browser idempotent. A submission is identified by a nonce from
// its page and by its values, so a user can go back, edit a form, and submit it again.

// OnceField is the hidden field in which a form sends Page.Nonce. Handlers never see it.
const OnceField = "_once"

// answerPrefix begins the nonce of a question's forms. The rest is the key of the submission that
// has led to the question.
const answerPrefix = "answer:"

const (
	// submissionLifetime is how long a successful submission is remembered.
	submissionLifetime = 10 * time.Minute
	// doubleClickTime is how long a duplicate still counts as concurrent. A browser discards the
	// response that is on its way when the second click comes.
	doubleClickTime = 2 * time.Second
	// maxSubmissions limits the memory. Further submissions run, but are not remembered. A user
	// gets only a share, and so do all anonymous clients together, so that a flood affects nobody
	// else.
	maxSubmissions       = 10_000
	maxSubmissionsOfUser = 1000
)

// submissions holds the running and the recent submissions, by their fingerprints.
type submissions struct {
	mu     sync.Mutex
	known  map[string]*submission
	counts map[string]int // by user
}

type submission struct {
	user    string
	session string        // the fingerprint of the sender's credentials
	done    chan struct{} // closed once first is set
	first   outcome
}

// outcome is the result of a handler.
type outcome struct {
	page    Page
	cookies []string
	err     error
}

// once calls serve, unless the request repeats a submission that is running or has succeeded.
func (s *submissions) once(r *Request, serve func(*Request) (*Page, error)) (*Page, error) {
	if r.nonce == "" || r.WantsJSON() {
		return serve(r)
	}
	key := fingerprint(r.URL.Path, r.nonce, r.PostForm.Encode())
	own := &submission{user: r.Viewer.Name, session: fingerprint(r.Header["Cookie"], r.Header["Authorization"]), done: make(chan struct{})}
	earlier, isAdded := s.add(key, own)
	if earlier != nil {
		return earlier.repeat(r, own.session)
	}
	if !isAdded {
		return serve(r)
	}
	own.first.err = NewProblem(http.StatusInternalServerError, "The request has failed. The registry's log has the reason.") // stays after a panic
	defer s.finish(key, own)

	// The second click of a double click cancels the first request, which must still finish.
	r.Untimed = context.WithoutCancel(r.Untimed)
	r.ExtendTimeout(Timeout)
	p, err := serve(r)
	own.first.err = err
	if err != nil {
		return nil, err
	}
	p.Nonce = key // The forms of a page that is shown twice also act only once.
	if p.IsQuestion {
		p.Nonce = answerPrefix + key
	}
	own.first = outcome{page: *p, cookies: r.Writer.Header().Values("Set-Cookie")}
	if question, isAnswer := strings.CutPrefix(r.nonce, answerPrefix); isAnswer && own.first.hasActed() {
		s.closeQuestion(question, own)
	}
	return p, nil
}

func (o outcome) hasActed() bool {
	return o.err == nil && o.page.Status < http.StatusBadRequest && !o.page.IsQuestion
}

// closeQuestion remembers the submission that has led to a confirmed question. Back and Reload send
// it again, and it would act at once, because nothing is left to confirm.
func (s *submissions) closeQuestion(key string, answer *submission) {
	closed := &submission{user: answer.user, session: answer.session, done: answer.done, first: outcome{page: alreadySubmitted}}
	if _, isAdded := s.add(key, closed); isAdded {
		time.AfterFunc(submissionLifetime, func() { s.replace(key, closed, nil) })
	}
}

// add remembers a submission, unless an earlier one has the same key, or a limit is reached.
func (s *submissions) add(key string, own *submission) (earlier *submission, isAdded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier = s.known[key]
	if earlier != nil || len(s.known) >= maxSubmissions || s.counts[own.user] >= maxSubmissionsOfUser {
		return earlier, false
	}
	s.known[key] = own
	s.counts[own.user]++
	return nil, true
}

// finish releases the concurrent duplicates. It forgets a failure at once, so that the user can
// retry, and forgets secrets and cookies after doubleClickTime.
func (s *submissions) finish(key string, own *submission) {
	defer close(own.done)
	if !own.first.hasActed() {
		s.replace(key, own, nil)
		return
	}
	later := &submission{user: own.user, session: own.session, done: own.done, first: outcome{page: own.first.page}}
	if p := own.first.page; p.Template != "" && !p.IsReloadable {
		later.first.page = alreadyShown
	}
	time.AfterFunc(doubleClickTime, func() { s.replace(key, own, later) })
	time.AfterFunc(submissionLifetime, func() { s.replace(key, later, nil) })
}

// replace exchanges a submission if it is remembered. A nil successor removes it.
func (s *submissions) replace(key string, old, successor *submission) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.known[key] != old:
	case successor == nil:
		delete(s.known, key)
		s.counts[old.user]--
		if s.counts[old.user] == 0 {
			delete(s.counts, old.user)
		}
	default:
		s.known[key] = successor
	}
}

var (
	alreadySubmitted = Page{Title: "Already submitted", Template: "submitted.html"}
	// alreadyShown replaces a response that has a secret.
	alreadyShown = Page{Title: alreadySubmitted.Title, Template: alreadySubmitted.Template, View: "secret"}
)

// repeat waits for the submission, and returns its outcome. Only the same session may see it.
func (s *submission) repeat(r *Request, session string) (*Page, error) {
	select {
	case <-s.done:
	case <-r.Untimed.Done(): // The first request has a deadline.
		return nil, r.Untimed.Err()
	}
	r.ExtendTimeout(Timeout)
	switch {
	case s.first.err != nil:
		return nil, s.first.err
	case session != s.session:
		return new(alreadySubmitted), nil
	}
	for _, cookie := range s.first.cookies {
		r.Writer.Header().Add("Set-Cookie", cookie)
	}
	return new(s.first.page), nil
}
