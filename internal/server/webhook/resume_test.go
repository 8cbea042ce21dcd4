package webhook

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// site is a registry with one endpoint, whose receiver is down until the method restart.
type site struct {
	*images.Store
	t         *testing.T
	disk      *fakeDisk
	n         *Notifier
	isShared  bool
	isPassive bool
	readError error
	received  chan event
	pushes    uint64
}

func eachSite(t *testing.T, test func(t *testing.T, s *site)) {
	for name, isShared := range map[string]bool{"single": false, "shared": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &site{Store: imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{}), t: t, disk: newFakeDisk(), isShared: isShared, received: make(chan event, 100)}
				s.start(http.StatusServiceUnavailable)
				defer func() { s.n.Close() }()
				test(t, s)
			})
		})
	}
}

func (s *site) IsPassive(context.Context) (bool, error) { return s.isPassive, nil }

func (s *site) TagsSetAfter(ctx context.Context, repository string, after time.Time, also ...string) ([]*images.SetTag, error) {
	tags, err := s.Store.TagsSetAfter(ctx, repository, after, also...)
	return tags, cmp.Or(s.readError, err)
}

func (s *site) start(status int) {
	c := new(config.Config)
	c.Notifications.Endpoints = []config.Endpoint{{Name: "deploy", URL: "http://receiver.test", Backoff: time.Hour}}
	s.n = New(c, Options{
		Tasks: task.NewRunner(nil), Log: slog.New(slog.DiscardHandler), Disk: s.disk, IsShared: s.isShared, Now: func() time.Time { return s.Records().Now().Time() },
		transport: receiverFunc(func(r *http.Request) (int, error) {
			body, err := io.ReadAll(r.Body)
			if status == http.StatusOK {
				s.received <- decodeEnvelope(body)
			}
			return status, err
		}),
	})
}

// restart kills the registry, and starts it after a stop, but does not resume its events.
func (s *site) restart(stop time.Duration, status int) {
	synctest.Wait()
	s.disk = s.disk.clone()
	s.n.Close()
	time.Sleep(stop)
	s.start(status)
}

// resume returns the tags that then arrive.
func (s *site) resume() (tags []string) {
	synctest.Wait()
	_, err := s.n.Resume(s.t.Context(), s)
	require.NoError(s.t, err)
	synctest.Wait()
	for len(s.received) > 0 {
		tags = append(tags, (<-s.received).Target.Tag)
	}
	return tags
}

// set sets a tag without an event.
func (s *site) set(tag string) api.Event {
	s.pushes++
	return api.Event{Action: api.ActionPush, Repository: "app", Tags: []string{tag}, Digest: imagestest.PutImage(s.t, s.Store, "app", s.pushes, tag).Digest}
}

func (s *site) push(tag string) { s.n.Notify(nil, s.set(tag)) }

func (s *site) intend(user string) {
	r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPut, "https://registry.test/", nil)
	s.n.Intend(r, api.Event{Action: api.ActionPush, Repository: "app", User: user})
}

func (s *site) undeleteV1(user string) {
	const tag = "v1"
	require.NoError(s.t, imagestest.DeleteTag(s.t.Context(), s, "app", tag, user))
	_, err := s.Undelete(s.t.Context(), images.Undelete{Repository: "app", Tag: tag, By: user})
	require.NoError(s.t, err)
}

func (s *site) either(single, shared []string) []string {
	if s.isShared {
		return shared
	}
	return single
}

func TestAnnouncementsPrecedeTheEventsOfTheNewRun(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.push("v1")
		s.intend("")
		s.set("v2")
		s.set("v3")
		s.restart(0, http.StatusServiceUnavailable)
		s.n.Notify(nil, api.Event{Action: api.ActionDelete, Repository: "app", Tags: []string{"later"}})
		require.Empty(t, s.resume())
		require.Empty(t, s.n.LossProblems())
		s.restart(0, http.StatusOK)
		require.Equal(t, s.either([]string{"v1", "v2", "v3", "later"}, []string{"v3", "later"}), s.resume())
	})
}

func TestAnAnnouncementHasTheAddressOfItsRequest(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.intend("")
		d := s.set("v1").Digest
		s.restart(0, http.StatusOK)
		_, err := s.n.Resume(t.Context(), s)
		require.NoError(t, err)
		e := <-s.received
		require.Equal(t, "registry.test", e.Request.Host)
		require.Equal(t, "https://registry.test/v2/app/manifests/"+string(d), e.Target.URL)
		require.NotZero(t, e.Target.Size)
	})
}

func TestAnUndeleteIsNotALaterRelease(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.set("v1")
		s.push("v2")
		s.undeleteV1("(root)")
		s.restart(0, http.StatusOK)
		require.Equal(t, []string{"v2"}, s.resume())
	})
}

func TestAStartDoesNotUndoARollback(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		old := s.set("v1")
		s.push("v2")
		s.undeleteV1("alice")
		s.n.Notify(nil, old)
		s.restart(0, http.StatusOK)
		require.Equal(t, []string{"v2", "v1"}, s.resume())
	})
}

func TestAnInterruptedUndelete(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.set("v1")
		s.set("v2")
		s.intend("alice")
		s.undeleteV1("alice")
		s.restart(0, http.StatusOK)
		require.Equal(t, s.either([]string{"v1"}, []string{"v2"}), s.resume())
	})
}

func TestAnInterruptedRequestDoesNotOvertakeALaterPush(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.set("v1")
		s.intend("alice")
		s.undeleteV1("alice")
		s.push("v2")
		s.restart(0, http.StatusOK)
		require.Equal(t, s.either([]string{"v2", "v1", "v2"}, []string{"v2"}), s.resume())
	})
}

func TestAnIntentThatSetNothingAnnouncesNothing(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.set("v1")
		s.intend("")
		s.restart(0, http.StatusOK)
		require.Empty(t, s.resume())
	})
}

func TestOldIntentsCountAsLosses(t *testing.T) {
	for why, prepare := range map[reason]func(*site) time.Duration{
		stoppedTooLong: func(*site) time.Duration { return maxStop + time.Minute },
		passive:        func(s *site) time.Duration { s.isPassive = true; return 0 },
		tagsDamaged:    func(s *site) time.Duration { s.readError = kv.ErrCorrupt; return 0 },
	} {
		eachSite(t, func(t *testing.T, s *site) {
			s.intend("")
			s.set("v1")
			s.restart(prepare(s), http.StatusOK)
			require.Empty(t, s.resume())
			require.Contains(t, s.n.LossProblems()[0].Cause, why)
			require.False(t, s.n.endpoints[0].queue.isHeldBack())
		})
	}
}

func TestDamagedTagsCostASingleServerNoEvent(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.push("v1")
		s.readError = kv.ErrCorrupt
		s.restart(0, http.StatusOK)
		require.Equal(t, s.either([]string{"v1"}, nil), s.resume())
	})
}

func TestAPassiveStartWakesTheSender(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.push("v1")
		s.isPassive = true
		s.restart(0, http.StatusOK)
		s.n.Notify(nil, api.Event{Action: api.ActionPull, Repository: "app", Tags: []string{"pulled"}})
		require.Equal(t, []string{"pulled"}, s.resume())
	})
}

func TestALossIsAProblemForADay(t *testing.T) {
	eachSite(t, func(t *testing.T, s *site) {
		s.restart(0, http.StatusUnprocessableEntity)
		s.n.fakeTeamReceivers(func(*http.Request) (int, error) { return http.StatusUnprocessableEntity, nil })
		hook := hookOf("shop", "http://receiver.test")
		hook.Actions = []string{api.ActionDelete}
		s.n.runTeamHooks([]TeamHook{hook})
		s.n.endpoints[0].Repositories = []string{"app"}
		s.n.Notify(nil, api.Event{Action: api.ActionPull, Repository: "app"})
		s.n.Notify(nil, api.Event{Action: api.ActionDelete, Repository: "teams/shop/app"})
		synctest.Wait()
		require.EqualValues(t, 1, s.n.Lost())
		require.Equal(t, 1, s.n.StateOf("shop").Lost)
		require.Empty(t, s.n.LossProblems())

		s.push("v1")
		time.Sleep(2 * syncDelay)
		for range 2 {
			s.restart(11*time.Hour, http.StatusOK)
			require.Contains(t, s.n.LossProblems()[0].Cause, `"deploy" has lost events`)
		}
		time.Sleep(2 * time.Hour)
		require.Empty(t, s.n.LossProblems())
	})
}

func TestDamageIsAProblem(t *testing.T) {
	for _, content := range []string{"", "\ngarbage\n"} {
		eachSite(t, func(t *testing.T, s *site) {
			require.NoError(t, s.disk.Append(datadir.WebhookQueue, []byte(content)))
			for range 2 {
				s.restart(0, http.StatusOK)
				require.Contains(t, s.n.LossProblems()[0].Cause, "damaged")
			}
		})
	}
}
