package tokens

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// storedSignOuts is the JSON record of a user's signed-out sessions.
type storedSignOuts struct {
	Version int `json:"version"`
	// Sessions maps the IDs of signed-out sessions to their expiry.
	Sessions map[string]time.Time `json:"sessions"`
	// Until is a cutoff: every session that expires at or before this time counts as signed out,
	// even if Sessions does not list it. Zero means that there is no cutoff.
	Until time.Time `json:"until,omitzero"`
}

// maxSignOuts limits how many signed-out sessions a user's record lists. Above the limit, the
// oldest session is dropped from the list. The cutoff storedSignOuts.Until moves up to that
// session's expiry, so that the session stays signed out. As a side effect, all of the user's older
// sessions are signed out too.
const maxSignOuts = 100

// SignOut implements access.SignOuts.
func (s *Store) SignOut(ctx context.Context, session access.Session) error {
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx)) // UseReserve lets a sign-out succeed on a full disk.
	defer cancel()
	return s.changeSignOuts(ctx, session.User, func(ended *storedSignOuts) { ended.add(session, s.opt.Now()) })
}

func (s *Store) changeSignOuts(ctx context.Context, user string, change func(*storedSignOuts)) error {
	name := signOutPrefix + user
	return s.records.Retry(ctx, "sign out", name, func(ts format.Timestamp) error {
		old, err := s.records.Read(ctx, name)
		if err != nil {
			return err
		}
		ended, err := parseSignOuts(user, old)
		if err != nil {
			return err
		}
		change(&ended)
		body, err := json.Marshal(ended)
		if err != nil {
			return err
		}
		return s.records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: ts, Name: name, Inline: body}, old)
	})
}

func (o *storedSignOuts) add(session access.Session, now time.Time) {
	o.Sessions[session.ID] = session.Expires.UTC()
	oldest := session.ID
	for id, expires := range o.Sessions {
		if !now.Before(expires) {
			delete(o.Sessions, id)
		} else if expires.Before(o.Sessions[oldest]) {
			oldest = id
		}
	}
	if len(o.Sessions) > maxSignOuts {
		o.endUntil(o.Sessions[oldest])
		delete(o.Sessions, oldest)
	}
}

// endUntil never moves the cutoff back, because that would revive sessions.
func (o *storedSignOuts) endUntil(cutoff time.Time) {
	if cutoff.After(o.Until) {
		o.Until = cutoff
	}
}

// SignedOut implements access.SignOuts.
func (s *Store) SignedOut(ctx context.Context, session access.Session) (bool, error) {
	records, err := s.records.ReadAll(ctx, signOutPrefix+session.User, db.SignOutAllKey)
	if err != nil {
		return false, err
	}
	own, all := records[0], records[1]
	if all.Unknown() {
		return false, fmt.Errorf(`%w: the record of the ended sessions is damaged; run "repair --accept-loss"`, errUnreadable)
	}
	mayHaveEnded, err := db.MayLackSignOut(ctx, s.records, session.Began)
	if err != nil {
		return false, err
	}
	if mayHaveEnded || (committed(all) && session.Began.Before(all.Mtime.Time())) {
		return true, nil
	}
	isLockedOut, err := s.isLockedOut(ctx, session)
	if err != nil {
		return isLockedOut, err
	}
	if isLockedOut {
		return true, nil
	}
	ended, err := parseSignOuts(session.User, own)
	_, known := ended.Sessions[session.ID]
	return known || !session.Expires.After(ended.Until), err
}

func parseSignOuts(user string, rec *format.Record) (o storedSignOuts, err error) {
	if committed(rec) {
		err = json.Unmarshal(rec.Inline, &o)
	}
	if err != nil || rec.Unknown() || o.Version > version {
		return o, fmt.Errorf("%w: the record of the sign-outs of %s is damaged, or was written by a later version of this program", errUnreadable, user)
	}
	o.Version = version
	if o.Sessions == nil {
		o.Sessions = make(map[string]time.Time)
	}
	return o, nil
}
