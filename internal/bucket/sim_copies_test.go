package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// This file adds older disks, returning servers, emptied stores, and staging copies to the
// simulation.

func init() {
	add := func(name string, run func(scenario)) {
		races = append(races, struct {
			name string
			run  func(scenario)
		}{name, run})
	}
	add("an older disk claims", scenario.olderDiskClaims)
	add("an older disk lacks nothing", scenario.olderDiskLacksNothing)
	add("an older disk lacks an untagged image", scenario.olderDiskLacksUntagged)
	add("a command runs on an older disk", scenario.commandOnOlderDisk)
	add("a replaced server has purged a layer", scenario.replacedServerPurgedLayer)
	add("a replaced server withholds tokens", scenario.replacedServerWithholds)
	add("a restore chooses between two registries", scenario.restoreChooses)
	add("a later unblock counts", scenario.laterUnblockCounts)
	add("a staging copy takes over", scenario.stagingTakesOver)
	add("a staging copy asks", scenario.stagingAsks)
	add("a clone is advised", scenario.cloneIsAdvised)
	add("recoveries after a crash and a stop", scenario.crashAndStop)
	add("members of a cluster stop", scenario.membersStop)
	add("a store is emptied", scenario.emptiedStore)
	add("findings move forward", scenario.findingsMoveForward)
	add("a warning outlives a recovery", scenario.warningOutlivesRecovery)

	plantedBugs = append(plantedBugs, []struct{ name, file, old, new string }{
		{"an older disk is current", "standing.go", `s.Successor(h) == "" && !s.IsShared(h)`, `s.Successor(h) == "" && (BUG || !s.IsShared(h))`},
		{"a returning server is current", "standing.go", "s.Behind = true", `s.Behind = !BUG || s.Successor(h) == ""`},
		{"a copy that lacks nothing is behind", "standing.go", "if !c.isEmpty() {", "if BUG || !c.isEmpty() {"},
		{"a restart makes a superseded server unready", "standing.go", "!saved.Value.MayWrite()", "!BUG && OLD"},
		{"an older disk opens a second branch", "publisher.go", "case s.Behind && s.IsShared(h):", "case !BUG && s.Behind && s.IsShared(h):"},
		{"a claim undoes the decisions of its own history", "standing.go", "isOwn := s.Behind", "isOwn := !BUG && s.Behind"},
		{"a claim applies the decisions of a staging copy", "standing.go", "!isOwn && !foreign", "!BUG && OLD"},
		{"a claim hides what it leaves behind", "commands.go", "rivals := s.Rivals(h)", "OLD; if BUG { rivals = nil }"},
		{"a recovery forgets what a claim has left behind", "commands.go", "if !s.Origin.IsZero() {", "if !BUG && !s.Origin.IsZero() {"},
		{"an outdated tag counts as current", "compare.go", "case own[0].Set.Before(theirs.Set):", "case own[0].Set.Before(theirs.Set): if BUG { return false, nil };"},
		{"an untagged image is hidden", "compare.go", "m := l.Manifest; m != nil", "OLD && !BUG"},
		{"a restore hides the other registry", "commands.go", "len(open) > 1", "!BUG && OLD"},
		{"the advice ignores the last pushes", "compare.go", "b.tagsSince(ctx, backedUp, c.tags)", "OLD; if BUG { c.ownTags = nil }"},
		{"the advice ignores the last revocations", "../images/kinds/undone.go", "u.revoked[id]; ok", "OLD && !BUG"},
		{"the advice ignores the last purges", "../images/kinds/undone.go", "!ok || when.Before(pushed)", "BUG || OLD"},
		{"the advice ignores a purged layer", "../images/kinds/undone.go", "range m.Blobs {", "OLD if BUG { break };"},
		{"the advice ignores the last blocks", "../images/kinds/undone.go", "!b.Since.Before(backedUp)", "!BUG && OLD"},
		{"the advice ignores a decision after the start", "compare.go", "version == c.ownVersion", "(BUG || OLD)"},
		{"an outdated copy accepts a revoked token", "standing.go", "s.Withheld.With(ids)", "OLD; if BUG { s.Withheld = state.Withheld{} }"},
		{"an outdated copy accepts a token that is revoked later", "compare.go", "if !s.Behind {", "if BUG || !s.Behind {"},
		{"a claim keeps refusing tokens", "state/state.go", "s.Withheld = Withheld{}", "if !BUG { OLD }"},
		{"a command opens a second branch", "backup.go", "|| opt.Command", "|| !BUG && opt.Command"},
		{"an emptied store is served", "backup.go", "if b.wasBackedUp.Load() {", "if !BUG && b.wasBackedUp.Load() {"},
		{"the owner ignores a roll call", "presence.go", "!p.opt.Server ||", "BUG || OLD"},
		{"an answer is forgotten", "presence.go", "saved.Value.AnsweredFrom != b.bucket.String()", "BUG || OLD"},
		{"an orderly stop leaves no mark", "presence.go", "!l.isStopping() ||", "BUG || OLD"},
		{"a rolling restart counts as a stop", "presence.go", "|| l.clusterContinues()", "|| !BUG && l.clusterContinues()"},
		{"the mark of an earlier stop counts", "presence.go", "return last != name, err", "if BUG { return last.IsZero(), err }; OLD"},
		{"a finding waits for the hour", "../images/contents/facts.go", "k.OfScans &&", "!BUG && OLD"},
		{"going back undoes a finding", "../images/kinds/table.go", "findingCodec, Hourly: true, OfScans: true, FromNewest: true", "findingCodec, Hourly: true, OfScans: true, FromNewest: !BUG"},
		{"going back loses the findings of a deleted image", "restore/load_facts.go", "k == kinds.Findings", "!BUG && OLD"},
		{"a recovery forgets an earlier warning", "recovery.go", "if isRepeated ||", "if BUG || isRepeated ||"},
	}...)
}

// simServer is a registry with the process of a server, which also backs up tokens.
type simServer struct {
	scenario
	tokens *tokens.Store
}

// serve starts a server on the storage of r.
func (c scenario) serve(r *simRegistry) simServer {
	store := c.tokensOf(r.clients)
	p := &simProcess{registry: r, ctx: c.t.Context(), kill: func() {}}
	p.backup = bucket.New(r.clients, c.layout(r), bucket.Options{Server: true, Tokens: store.Save, Now: c.clock})
	p.Process = bucket.NewProcess(p.backup)
	r.processes[0] = p
	require.NoError(c.t, p.backup.CheckStart(c.begin("round", p), time.Hour))
	return simServer{scenario{c.sim, r, p}, store}
}

// backUp runs rounds and uploads until the server has nothing left to do.
func (s simServer) backUp() bucket.Status {
	s.advance(time.Minute)
	ctx := s.begin("round", s.p)
	_, err := bucket.RequestSync(ctx, s.r.clients)
	require.NoError(s.t, err)
	return s.rounds(ctx)
}

func (s simServer) rounds(ctx context.Context) (status bucket.Status) {
	for range 2 {
		for s.p.Upload(ctx, false) || s.p.Upload(ctx, true) {
		}
		var err error
		status, err = s.p.Round(ctx, true)
		require.NoError(s.t, err)
	}
	return status
}

func (s simServer) createToken() string {
	token, _, err := s.tokens.Create(s.t.Context(), tokens.Token{For: policy.User{Name: "anna"}})
	require.NoError(s.t, err)
	return token.ID
}

func (s simServer) revoke(ctx context.Context, id string) error {
	if _, err := s.tokens.Revoke(ctx, id); !errors.Is(err, tokens.ErrTokenUnknown) {
		return err
	}
	return nil
}

func (s simServer) hasToken(id string) bool {
	list, err := s.r.clients.DB().Records().List(s.t.Context(), "tokens:")
	require.NoError(s.t, err)
	return list.Has(id)
}

// claimAgain does what "bucket claim" does.
func (s simServer) claimAgain(apply bool) bucket.Status {
	done, err := s.p.backup.Adopt(s.begin("claim", s.p), apply, s.revoke)
	require.NoError(s.t, err)
	require.Empty(s.t, done.Refused)
	s.claim(s.r, false)
	return s.backUp()
}

// decision names a token to revoke, an image to purge, and an image to block.
type decision struct {
	token  string
	secret *simImage
	block  string
}

// prepare creates the token and the secret image of a decision.
func (s simServer) prepare(secret *simImage, tags ...string) decision {
	s.push(s.r, "app", secret, tags...)
	token := s.createToken()
	return decision{token, secret, "docker.io/library/alpine:" + token}
}

func (s simServer) decide(d decision) {
	s.advance(time.Minute)
	require.NoError(s.t, s.revoke(s.t.Context(), d.token))
	s.purgeImage(d.secret)
	require.NoError(s.t, s.r.clients.Block(s.t.Context(), denylist.Entry{Image: d.block}))
}

// inForce counts how many of the three parts of a decision hold.
func (s simServer) inForce(d decision) (n int) {
	blocks, err := s.r.clients.Blocks(s.t.Context())
	require.NoError(s.t, err)
	isBlocked := slices.ContainsFunc(blocks, func(b denylist.Entry) bool { return b.Image == d.block })
	isPurged := !s.has(s.r.clients, d.secret.Digest) && s.isPurged(s.r.clients, d.secret.Digest)
	for _, holds := range []bool{!s.hasToken(d.token), isPurged, isBlocked} {
		if holds {
			n++
		}
	}
	return n
}

func (s simServer) refresh() bucket.Status {
	require.NoError(s.t, s.p.backup.Refresh(s.t.Context()))
	return s.p.backup.Status()
}

// accepts reports whether a client can log in with a token.
func (s simServer) accepts(token string) bool {
	s.refresh()
	return s.hasToken(token) && !s.p.backup.Withholds(token)
}

// remedy returns the advice for an outdated or empty copy.
func (s simServer) remedy() string {
	problems := s.refresh().StandingProblems("Recover.")
	s.check(len(problems) == 1, "an outdated or empty copy presents itself as current")
	return problems[0].Remedy
}

var advisedCommand = regexp.MustCompile(`"(token revoke|purge --yes|mirror block) ([^"]+)"`)

// repeat runs the commands of a remedy that repeat decisions. Each of them must succeed.
func (s simServer) repeat(remedy string) {
	ctx := s.clientContext(s.r)
	for _, m := range advisedCommand.FindAllStringSubmatch(remedy, -1) {
		var err error
		switch m[1] {
		case "token revoke":
			_, err = s.tokens.Revoke(ctx, m[2])
		case "purge --yes":
			repository, d, _ := strings.Cut(m[2], "@")
			_, err = gc.New(s.r.clients, gc.Options{}).Purge(ctx, gc.Purge{Repository: repository, Digest: digest.Digest(d), By: images.ByPurge})
		default:
			err = s.r.clients.Block(ctx, denylist.Entry{Image: m[2]})
		}
		if err != nil {
			s.failf("the advised command %s fails: %v", m[0], err)
		}
	}
}

// mount replaces the storage under the running server.
func (s simServer) mount(disk simDisk) {
	s.r.Mu.Lock()
	defer s.r.Mu.Unlock()
	s.r.Records[1] = disk.Records[1]
}

// recoverServer starts a server with --restore on a new disk.
func (c scenario) recoverServer() simServer {
	rec := c.newRecovery(0)
	rec.withTokens = true
	rec.before = func(string) error { c.advance(time.Millisecond); return nil } // A load takes time.
	r, err := rec.run()
	if err != nil {
		c.failf("the recovery fails: %v", err)
	}
	return c.serve(r)
}

func lackingTags(status bucket.Status) (names []string) {
	for _, d := range status.Differences {
		names = append(names, d.Tags.Names...)
	}
	return names
}

// changeRandomly makes up to most pushes, and some deletions. It spares the secret images.
func (s simServer) changeRandomly(most int) {
	for range s.rand.IntN(most + 1) {
		s.advance(time.Second)
		s.push(s.r, pick(s.sim, simRepositories), pick(s.sim, s.images[:4]), pick(s.sim, simTags))
		if s.chance(25) {
			s.deleteImage(s.r, pick(s.sim, simRepositories), pick(s.sim, s.images[:4]).Digest)
		}
	}
}

// meetAccident may start a staging copy, or empty the storage of a server that is backed up. It
// follows the advice, and returns the server that then is the registry.
func (s simServer) meetAccident() simServer {
	want, next := s.read(s.r.clients), s
	switch s.rand.IntN(5) {
	case 0:
		staging := s.askingRecovery(func() { s.rounds(s.begin("round", s.p)) })
		_, err := staging.attempt()
		s.check(errors.Is(err, bucket.ErrOwnerRuns), "a staging copy takes over from a running registry")
	case 1:
		staging := s.recoverServer()
		staging.changeRandomly(3)
		staging.backUp()
		s.check(s.backUp().Standing == bucket.Superseded, "a running server does not stay ready")
		if len(s.claimAgain(false).Differences) > 0 {
			_, err := s.p.backup.Drop(s.begin("drop", s.p), bucket.Drop{Branch: staging.refresh().Branch, AfterFork: true})
			require.NoError(s.t, err)
		}
		s.stop(staging.r)
	case 2:
		s.refresh()
		s.mount(s.newDisk())
		s.rounds(s.begin("round", s.p))
		s.check(strings.Contains(s.remedy(), "Recover."), "an emptied store is not told to recover")
		s.stop(s.r)
		next = s.recoverServer()
	}
	s.check(next.backUp().Standing == bucket.Current && maps.Equal(s.read(next.r.clients), want), "an accident changes the registry")
	return next
}

// simulateCopies lets an older disk, or a server that was replaced, return after a random history.
// That copy may have made decisions of its own. The operator then takes one of the two remedies of
// the advice.
func simulateCopies(c scenario) {
	live := c.serve(c.r)
	live.changeRandomly(4)
	later, own := live.prepare(c.images[4]), live.prepare(c.images[5])
	live.backUp()
	live = live.meetAccident()
	disk, wasReplaced := live.r.clone(), c.chance(50)
	decidesBeforeCrash := wasReplaced && c.chance(60)
	if wasReplaced {
		live.changeRandomly(2) // The server crashes before it has backed up these changes.
		if decidesBeforeCrash {
			live.decide(own)
		}
		disk = live.r.clone()
		c.stop(live.r)
		live = c.recoverServer()
	}
	live.changeRandomly(4)
	live.decide(later)
	live.backUp()
	backedUp := c.read(live.r.clients)
	c.stop(live.r)

	old := c.serve(c.start(disk))
	c.check(!old.accepts(later.token), "an outdated copy accepts a token that the bucket has revoked")
	c.check(old.backUp().Standing == bucket.Behind, "an outdated copy presents itself as current")
	if !decidesBeforeCrash {
		c.check(old.accepts(own.token), "an outdated copy refuses a valid token")
		old.decide(own)
		old.rounds(c.begin("round", old.p))
	}
	if c.chance(50) {
		remedy := old.remedy()
		c.stop(old.r)
		recovered := c.recoverServer()
		c.check(maps.Equal(c.read(recovered.r.clients), backedUp), "the advised recovery loses images")
		recovered.repeat(remedy)
		c.check(recovered.inForce(later) == 3, "the advised recovery undoes a decision")
		c.check(recovered.inForce(own) == 3, "the advised recovery undoes a decision of the outdated copy")
		return
	}
	status := old.claimAgain(false)
	if strings.Contains(strings.Join(status.Advice(), " "), `"bucket claim --apply"`) {
		status = old.claimAgain(true)
	}
	c.check(old.inForce(later) == 3 && old.inForce(own) == 3, "a decision is undone although the advice was followed")
	served := c.read(old.r.clients)
	for name, d := range backedUp {
		repository, _, isTag := strings.Cut(name, ":")
		isTag = isTag && !strings.Contains(name, "@")
		if !isTag || served[name] == d || slices.Contains(lackingTags(status), name) {
			continue
		}
		// Only a later change by the replaced server may win, and only if it knew the image.
		isKnown := slices.ContainsFunc(disk.log, func(past contents) bool { return past[repository+"@"+string(d)] != "" })
		c.check(wasReplaced && isKnown, "the backed-up tag "+name+" is hidden silently")
	}
}

func (c scenario) olderDiskClaims() {
	live := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	leak := live.prepare(c.images[4], "leak")
	live.backUp()
	c.advance(time.Minute)
	disk := c.start(c.r.clone())
	c.push(disk, "team/web", c.images[1], "latest")
	c.push(c.r, "app", c.images[2], "stable")
	live.decide(leak)
	live.backUp()
	c.stop(c.r)

	old := c.serve(disk)
	status := old.backUp()
	c.check(status.Standing == bucket.Behind && status.ReadOnly != "", "an older disk presents itself as current")
	c.check(len(c.history().Open()) == 1, "an older disk keeps an empty registry from recovering")
	c.check(slices.Equal(lackingTags(status), []string{"app:stable"}), "the advice omits an outdated tag")
	c.check(slices.Equal(status.Differences[0].OwnTags.Names, []string{"team/web:latest"}), "the advice omits a tag that only the disk has")

	status = old.claimAgain(false)
	c.check(status.Standing == bucket.Current && old.inForce(leak) == 3, "a claim on an older disk undoes a decision")
	c.check(slices.Equal(lackingTags(status), []string{"app:stable"}), "a claim hides a tag")
	require.Zero(c.t, status.Differences[0].Decisions.Count, status.Advice())
	c.stop(old.r)

	next := c.recoverServer()
	c.check(next.inForce(leak) == 3, "a recovery after a claim undoes a decision")
	c.check(len(lackingTags(next.backUp())) == 1, "a recovery hides a tag that a claim has left behind")
	c.push(next.r, "app", c.images[2], "stable")
	require.Empty(c.t, next.backUp().Differences)
}

func (c scenario) olderDiskLacksNothing() {
	live := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	live.backUp()
	disk := c.r.clone()
	live.backUp()
	c.stop(c.r)
	c.check(c.serve(c.start(disk)).backUp().ReadOnly == "", "a copy that lacks nothing is read-only")
}

func (c scenario) olderDiskLacksUntagged() {
	live := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	live.backUp()
	disk := c.r.clone()
	c.push(c.r, "app", c.images[4])
	live.backUp()
	c.stop(c.r)

	old := c.serve(c.start(disk))
	c.check(old.backUp().Standing == bucket.Behind, "a disk that lacks an untagged image presents itself as current")
	want := []string{"app@" + string(c.images[4].Digest)}
	c.check(slices.Equal(lackingTags(old.claimAgain(false)), want), "a claim hides an untagged image")
	c.push(old.r, "app", c.images[4])
	c.advance(time.Minute)
	c.deleteImage(old.r, "app", c.images[4].Digest)
	require.Empty(c.t, old.backUp().Differences, "a later deletion counts")
}

func (c scenario) commandOnOlderDisk() {
	live := c.serve(c.r)
	live.backUp()
	disk := c.r.clone()
	c.push(c.r, "app", c.images[0], "stable")
	live.backUp()
	c.stop(c.r)

	r := c.start(disk)
	command := bucket.NewProcess(bucket.New(r.clients, c.layout(r), bucket.Options{Command: true, Now: c.clock}))
	status, err := command.Round(c.begin("round", r.processes[0]), true)
	require.NoError(c.t, err)
	c.check(status.IsRolledBack() && len(c.history().Open()) == 1, "a command on an older disk opens a second branch")
}

func (c scenario) replacedServerPurgedLayer() {
	old, im := c.serve(c.r), c.images[0]
	c.push(c.r, "app", im, "stable")
	old.backUp()
	c.deleteImage(c.r, "app", im.Digest)
	command := fmt.Sprintf(`"purge --yes app@%s"`, im.needs[1])
	old.repeat(command)

	c.recoverServer().backUp()
	advice := strings.Join(old.backUp().Advice(), "\n")
	c.check(strings.Contains(advice, command), "the advice omits the purge of a layer")
}

func (c scenario) replacedServerWithholds() {
	first := c.serve(c.r)
	token := first.createToken()
	first.backUp()
	second := c.recoverServer()
	c.push(second.r, "app", c.images[0], "stable")
	second.backUp()

	old := c.serve(c.r)
	old.backUp()
	require.True(c.t, old.accepts(token))
	require.NoError(c.t, second.revoke(c.t.Context(), token))
	second.backUp()
	old.backUp()
	c.check(!c.serve(c.r).accepts(token), "an outdated copy accepts a token that was revoked after its start")
	old.claimAgain(false)
	c.check(old.accepts(token), "a claim applies the revocation of a staging copy")
}

func (c scenario) restoreChooses() {
	first := c.serve(c.r)
	leak := first.prepare(c.images[4], "leak")
	first.backUp()
	disk := c.r.clone()
	first.backUp()
	second := c.serve(c.start(disk))
	chosen := second.backUp().Branch
	c.push(first.r, "app", c.images[0], "stable")
	first.decide(leak)
	first.backUp()
	c.stop(first.r)
	c.stop(second.r)

	rec := c.newRecovery(0)
	rec.withTokens = true
	ctx, process := rec.newRestore(restore.Choice{Snapshot: chosen})
	_, err := process.Run(ctx)
	require.NoError(c.t, err)
	restored := c.serve(c.start(rec.loader.clone()))
	c.check(slices.Equal(lackingTags(restored.backUp()), []string{"app:stable"}), "a restore hides the tags of the other registry")
	restored.claimAgain(true)
	c.check(restored.inForce(leak) == 3, "a restore hides the decisions of the other registry")
}

func (c scenario) laterUnblockCounts() {
	live := c.serve(c.r)
	live.backUp()
	disk := c.r.clone()
	c.advance(time.Minute)
	require.NoError(c.t, c.r.clients.Block(c.t.Context(), fixtureBlock))
	live.backUp()
	c.stop(c.r)

	old := c.serve(c.start(disk))
	old.claimAgain(false)
	require.NoError(c.t, old.r.clients.Unblock(c.t.Context(), fixtureBlock.Image))
	c.check(len(old.backUp().Differences) == 0, "a block that was lifted later counts as lacking")
}

func (c scenario) stagingTakesOver() {
	production := c.serve(c.r)
	leak := production.prepare(c.images[4], "stable")
	production.backUp()
	staging := c.recoverServer()
	staging.decide(leak)
	staging.backUp()

	c.check(production.backUp().Standing == bucket.Superseded, "a running server does not stay ready")
	production = c.serve(c.r)
	c.check(production.backUp().Standing == bucket.Superseded, "a superseded server does not stay ready across a restart")
	status := production.claimAgain(false)
	c.check(production.inForce(leak) == 0, "the decisions of a staging copy are applied silently")
	c.check(len(status.Differences) == 1 && status.Differences[0].LeftBehind, "the decisions of another branch are hidden")
	status = production.claimAgain(true)
	require.Equal(c.t, 3, production.inForce(leak))
	require.Empty(c.t, status.Differences)
}

// askingRecovery returns a recovery with bucket.askowner, which calls whileAsking when it waits.
func (c scenario) askingRecovery(whileAsking func()) *simRecovery {
	rec := c.newRecovery(0)
	rec.askOwner = time.Millisecond
	rec.before = once("GET snapshots/roll-call-", func() error { whileAsking(); return nil })
	return rec
}

func (c scenario) stagingAsks() {
	production := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	production.backUp()
	staging := c.askingRecovery(func() { production.rounds(c.begin("round", production.p)) })
	_, err := staging.attempt()
	c.check(errors.Is(err, bucket.ErrOwnerRuns), "a staging copy takes over from a running registry")
	_, err = staging.attempt() // The owner no longer answers.
	c.check(errors.Is(err, bucket.ErrOwnerRuns), "a staging copy takes over when the owner has stopped")
	require.Equal(c.t, bucket.StateInSync, production.backUp().State)

	ctx, process := staging.newRestore(restore.Choice{})
	_, err = process.Run(ctx)
	require.NoError(c.t, err, "restore --claim never asks")
}

func (c scenario) cloneIsAdvised() {
	production := c.serve(c.r)
	production.backUp()
	disk := c.r.clone()
	c.push(c.r, "app", c.images[0], "stable")
	production.backUp()

	clone := c.serve(c.start(disk))
	advisesTakeover := func(status bucket.Status) bool {
		advice := clone.remedy() + strings.Join(status.Advice(), " ")
		require.Contains(c.t, advice, "another prefix")
		return strings.Contains(advice, "bucket claim") || strings.Contains(advice, "Recover.")
	}
	c.check(!advisesTakeover(clone.backUp()), "a clone is told to take over before the owner could answer")
	require.Equal(c.t, bucket.StateInSync, production.backUp().State)
	c.stop(production.r)
	for range 3 {
		c.check(!advisesTakeover(clone.backUp()), "a clone is told to take over from an owner that has answered")
	}
	clone = c.serve(clone.r)
	clone.backUp()
	c.check(advisesTakeover(clone.backUp()), "an older disk gets no remedy after a crash")
	require.Empty(c.t, c.history().RollCalls)
}

func (c scenario) crashAndStop() {
	server := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	for _, crashes := range []bool{false, true} {
		server.backUp()
		if !crashes {
			server.p.Stop(c.begin("round", server.p))
		}
		c.stop(server.r)
		asked := false
		r, err := c.askingRecovery(func() { asked = true }).run()
		require.NoError(c.t, err)
		server = c.serve(r)
		c.check(asked == crashes, "a recovery waits after an orderly stop, or does not wait after a crash")
		c.check(server.backUp().Recovery.Unclean == crashes, "a recovery misjudges how its predecessor has stopped")
		require.Empty(c.t, c.history().RollCalls)
	}
}

func (c scenario) membersStop() {
	c.push(c.r, "app", c.images[0], "stable")
	stopMember := func() (marked bool) {
		member := c.serve(c.r)
		member.p.backup = bucket.New(c.r.clients, c.layout(c.r), bucket.Options{
			Server: true, Member: true, HasPeers: func() bool { return true }, Now: c.clock,
		})
		member.p.Process = bucket.NewProcess(member.p.backup)
		member.backUp()
		ctx := c.begin("round", member.p)
		require.NoError(c.t, member.p.backup.AnnounceStop(ctx))
		member.p.Stop(ctx)
		last, err := c.checker.StoppedAt(c.t.Context())
		require.NoError(c.t, err)
		return last == c.history().Newest()
	}
	c.check(!stopMember(), "a rolling restart lets a staging copy take over without asking")
	c.check(stopMember(), "a recovery waits after the orderly stop of a cluster")
}

func (c scenario) emptiedStore() {
	server := c.serve(c.r)
	c.push(c.r, "app", c.images[0], "stable")
	server.backUp()
	require.Equal(c.t, bucket.Current, server.refresh().Standing)
	disk := c.r.clone()
	server.mount(c.newDisk())
	c.check(server.refresh().Standing == bucket.Empty, "an emptied store is served")
	server.mount(disk)
	require.Equal(c.t, bucket.Current, server.refresh().Standing)
}

func (c scenario) findingsMoveForward() {
	server, ctx := c.serve(c.r), c.begin("round", c.p)
	kept, deleted := c.images[0], c.images[2]
	report := func(im *simImage, findings ...scan.Finding) {
		c.advance(time.Second)
		_, err := scans.New(c.r.clients).Put(ctx, "app", im.Digest, &scan.Report{Scanner: "test 1", Findings: findings})
		require.NoError(c.t, err)
	}
	critical := scan.Finding{ID: "CVE-2019-10744", Severity: scan.Critical, Package: "lodash", Version: "4.17.4"}
	c.push(c.r, "app", kept, "stable")
	c.push(c.r, "app", deleted, "latest")
	report(kept)
	report(deleted, critical)
	earlier := server.backUp().Snapshot
	disk := c.r.clone()
	c.deleteImage(c.r, "app", deleted.Digest)
	c.advance(4 * time.Hour)
	c.collect(c.r)
	server.backUp()
	report(kept, critical)
	server.rounds(ctx)
	clean := c.images[1]
	c.push(c.r, "app", clean, "next")
	server.rounds(ctx)
	report(clean)
	server.rounds(ctx)
	first, err := scans.New(c.drill("")).Result(ctx, "app", clean.Digest)
	require.NoError(c.t, err)
	c.check(first.Summary != nil, "a clean first scan waits for the hourly backup")

	isCritical := func(s *scans.Store, im *simImage) bool {
		result, err := s.Result(ctx, "app", im.Digest)
		require.NoError(c.t, err)
		return result.Summary != nil && result.Summary.Findings.Critical == 1
	}
	c.check(isCritical(scans.New(c.drill("")), kept), "a finding waits for the hourly backup")
	restored := scans.New(c.drill(earlier))
	c.check(isCritical(restored, kept), "going back undoes a finding")
	c.check(isCritical(restored, deleted), "going back loses the finding of an image that was deleted later")
	old := c.serve(c.start(disk))
	old.claimAgain(false)
	c.check(isCritical(scans.New(old.r.clients), kept), "an older disk undoes a finding")
}

func (c scenario) warningOutlivesRecovery() {
	c.syncImage()
	c.push(c.r, simRepositories[0], c.images[2], simTags[0])
	c.round(c.r, c.p, true) // The registry crashes before its uploads.
	c.stop(c.r)
	var server simServer
	for range 2 {
		server = c.recoverServer()
		c.check(server.backUp().Recovery.ProblemCount == 1, "a recovery is silent about a tag that has gone back")
		c.stop(server.r)
	}
	server = c.recoverServer()
	c.advance(time.Minute)
	c.push(server.r, simRepositories[0], c.images[2], simTags[0])
	server.backUp()
	require.Zero(c.t, c.recoverServer().backUp().Recovery.ProblemCount)
}

func TestDifferenceCountsWhatItOmits(t *testing.T) {
	c := newScenario(t)
	live := c.serve(c.r)
	live.backUp()
	disk := c.r.clone()
	for n := range 12 {
		c.push(c.r, "app", c.images[0], fmt.Sprint("build", n))
	}
	live.backUp()
	status := c.serve(c.start(disk)).backUp()
	require.Len(t, status.Differences, 1)
	require.Equal(t, 12, status.Differences[0].Tags.Count)
	require.Contains(t, status.Differences[0].String(), "app:build7, and 2 more")
}

func TestLogListsTheCommandsThatTheAdviceOmits(t *testing.T) {
	c := newScenario(t)
	old := c.serve(c.r)
	var ids []string
	for range 12 {
		ids = append(ids, old.createToken())
	}
	old.backUp()
	c.recoverServer().backUp()
	for _, id := range append(ids, old.createToken()) { // The backup lacks the last token.
		c.advance(time.Second)
		require.NoError(t, old.revoke(t.Context(), id))
	}
	var log strings.Builder
	opt := bucket.Options{Logger: slog.New(slog.NewTextHandler(&log, nil)), Now: c.clock}
	status, err := bucket.NewProcess(bucket.New(c.r.clients, c.layout(c.r), opt)).Round(c.begin("round", old.p), true)
	require.NoError(t, err)
	advice := strings.Join(status.Advice(), "\n")
	require.Contains(t, advice, ids[9]+`", and 2 more that the log lists`)
	for _, id := range ids {
		require.Contains(t, advice+log.String(), "token revoke "+id)
	}
	status.Standing = bucket.Behind
	require.Contains(t, status.StandingProblems("Recover.")[0].Remedy, `the commands that "bucket status" lists`)
}
