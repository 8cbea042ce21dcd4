package boot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// connectTimeout limits how long one attempt waits for connections.
const connectTimeout = 2 * time.Second

// storeKeys name the records of which a store has at least one, once it has had images, logins,
// blocks, or the files of the storage driver. No command that only reads creates them.
var storeKeys = []string{db.CatalogList, exposure.MarkerKey, db.BlocksList, format.DirKey("/")}

// GroupsHoldStore reports whether one of the configured groups shows a store.
func GroupsHoldStore(ctx context.Context, client *elliptics.Client, p *config.Parameters) bool {
	return groupcheck.SurveyGroups(ctx, client, p, storeKeys).HasStore
}

// CheckDefaultGroups applies groupcheck.Survey.CheckDefaultGroups if the settings omit the groups.
func CheckDefaultGroups(ctx context.Context, client *elliptics.Client, s *config.Settings) error {
	if !s.OmitsGroups() {
		return nil
	}
	return checkDefaultGroups(groupcheck.AwaitSurvey(ctx, client, &s.Storage, storeKeys, connectTimeout))
}

func checkDefaultGroups(s groupcheck.Survey) error {
	if err := s.CheckDefaultGroups(); err != nil {
		return exposure.Refusal(err.Error())
	}
	return nil
}

// checkGroups blocks until it knows that the groups neither have lost the store that a marker file
// records, nor would get a new store with a single copy by accident. It writes nothing.
func (l *Loader) checkGroups(ctx context.Context) (err error) {
	if l.settings.GroupsMarker == "" && !l.settings.OmitsGroups() {
		return nil
	}
	cfg, err := l.settings.Storage.ClientConfig(l.log)
	if err != nil {
		return err
	}
	client, err := elliptics.New(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return l.await(ctx, func() error {
		return l.judge(groupcheck.AwaitSurvey(ctx, client, &l.settings.Storage, storeKeys, connectTimeout))
	})
}

// judge returns errNoGroups if a later survey may know more.
func (l *Loader) judge(s groupcheck.Survey) error {
	p, marker := &l.settings.Storage, l.settings.GroupsMarker
	isEmpty := s.IsEmpty(len(p.Groups))
	switch {
	case s.HasStore:
		return nil
	case marker != "" && isEmpty:
		return fmt.Errorf("the groups held a store before, but their namespace %s is now empty: mount the nodes' disks, or correct storage.elliptics; "+
			"for a new, empty store, remove %s", p.Namespace, marker)
	case marker != "":
		return fmt.Errorf("%w: start their nodes, or for a new, empty store, remove %s", errNoGroups, marker)
	}
	if err := checkDefaultGroups(s); err != nil {
		return err
	}
	mayHaveOtherGroups := !isEmpty && len(p.Nodes) > 1
	if s.IsSilent() || mayHaveOtherGroups {
		return fmt.Errorf("%w: start their nodes, or set storage.elliptics.groups", errNoGroups)
	}
	return nil
}
