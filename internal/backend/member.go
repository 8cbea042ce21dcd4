package backend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Opening a data directory for writing can hide damage: the engine skips unreadable data and
// rebuilds its index. A cluster member would then diverge from its peers without noticing. The
// functions in this file therefore run their checks before they open the directory for writing.

// IsMember reports whether the storage is the data directory of a cluster member.
func IsMember(p config.Parameters) bool { return p.Embedded != "" && cluster.Belongs(p.Embedded) }

// openForWriting opens the embedded node for a registry or for a tool that changes data.
func openForWriting(ctx context.Context, p config.Parameters, allowReadOnly bool, logger *slog.Logger) (*node.Node, error) {
	standalone := cluster.CheckStandalone(p.Embedded)
	if len(p.Cluster) == 0 {
		if standalone != nil {
			return nil, standalone
		}
		return openNode(ctx, p, logger, func(c *node.Config) { c.AllowReadOnly = allowReadOnly })
	}
	onlyMember := cluster.IsOnlyMember(p.Embedded)
	if p.AcceptLoss && !onlyMember {
		return nil, fmt.Errorf("--accept-loss would let this machine diverge from its cluster; %s", cluster.DamageAdvice)
	}
	// Check the cluster configuration first, so that a failed start does not create the data
	// directory.
	if err := cluster.Check(p.Cluster, p.Secret); err != nil {
		return nil, err
	}
	// A member that is about to rejoin may open a damaged data directory, because it replaces its
	// records anyway, and a backfill then fetches the chunks that were lost.
	if cluster.IsRejoining(p.Embedded) {
		return openNode(ctx, p, logger, func(c *node.Config) { c.AcceptLoss = true })
	}
	strict := func(c *node.Config) { c.NoGaps, c.AcceptLoss = standalone != nil, false }
	n, err := openNode(ctx, p, logger, strict)
	switch {
	case !onlyMember && standalone != nil && errors.Is(err, node.ErrLoss):
		return nil, fmt.Errorf("%w; %s", err, cluster.DamageAdvice)
	case onlyMember && err != nil && (errors.Is(err, node.ErrLoss) || p.AcceptLoss):
		if err := salvage(ctx, p, logger); err != nil {
			return nil, err
		}
		return openNode(ctx, p, logger, strict)
	}
	return n, err
}

// adviseMember rewrites a node.MissingGroupError for a member of a cluster with several members.
// The original message suggests starting with --accept-loss, which such a member refuses.
func adviseMember(err error) error {
	missing, ok := errors.AsType[*node.MissingGroupError](err)
	if !ok || !cluster.Belongs(missing.Dir) || cluster.IsOnlyMember(missing.Dir) {
		return err
	}
	// The usual cluster.DamageAdvice does not apply here, because without the group's directory
	// there is nothing to export or recover.
	return fmt.Errorf("the directory of group %d is missing from %s; restore it, or run \"cluster rejoin --accept-loss\" here to fetch the data from the other machines; "+
		"if they have no quorum without this machine, first run \"cluster recover\" on one of them", missing.Group, missing.Dir)
}

// salvage lets the only member of a cluster continue after damage, as a standalone registry would.
// Raft log entries may be among the lost data, so salvage also starts a new Raft log.
func salvage(ctx context.Context, p config.Parameters, logger *slog.Logger) (err error) {
	n, err := openNode(ctx, p, logger, func(*node.Config) {})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()) }()
	logger.Error("the data directory is damaged, and this cluster has no other machine; continuing with the data that can be read; run repair to see what is missing")
	return cluster.Salvage(ctx, n, p.Embedded, p.WithDefaults().Groups[0])
}

// OpenForReading is like OpenForTool, but for read-only tools. It can also open the data directory
// of a stopped cluster member, without changing any file in it; see Storage.Stale. The member
// cannot start until the storage is closed.
func OpenForReading(ctx context.Context, p config.Parameters, logger *slog.Logger) (*Storage, error) {
	if p.Embedded == "" || cluster.CheckStandalone(p.Embedded) == nil {
		return OpenForTool(ctx, p, logger)
	}
	if _, running, err := node.Running(p.Embedded); err != nil || running {
		return OpenForTool(ctx, p, logger)
	}
	cfg, err := p.ClientConfig(logger)
	if err != nil {
		return nil, err
	}
	n, err := openNode(ctx, p, logger, func(c *node.Config) { c.ReadOnly, c.Listen = true, "" })
	if errors.Is(err, node.ErrLoss) {
		return nil, fmt.Errorf("%w (on a machine of a cluster, use \"export --accept-loss\", which changes nothing)", err)
	}
	if err != nil {
		return nil, err
	}
	logger.Warn("reading the data directory of a stopped machine of a cluster; it may be out of date", "directory", p.Embedded)
	s := &Storage{Parameters: p, Node: n, Stale: true, logger: logger}
	cfg.Remotes = []string{n.Remote()}
	cfg.Dial = n.Dial
	cfg.KnownOnly = true
	return s, s.connect(cfg)
}

// Recover turns a stopped member into a new cluster of one; see cluster.Recover. It first runs all
// checks on a read-only view of the data directory. With dryRun, it stops after the checks.
func Recover(ctx context.Context, p config.Parameters, dryRun bool, logger *slog.Logger) (cluster.Recovery, error) {
	run := func(readOnly bool, step func(context.Context, *node.Node, string, uint32) (cluster.Recovery, error)) (r cluster.Recovery, err error) {
		n, err := openNode(ctx, p, logger, func(c *node.Config) { c.ReadOnly, c.Listen = readOnly, "" })
		if _, running := errors.AsType[*node.InUseError](err); running {
			return r, fmt.Errorf("a registry runs on %s: stop it first", p.Embedded)
		}
		if errors.Is(err, node.ErrLoss) {
			return r, fmt.Errorf("%w (on a machine of a cluster, use \"cluster recover --accept-loss\")", err)
		}
		if err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, n.Close()) }()
		return step(ctx, n, p.Embedded, p.WithDefaults().Groups[0])
	}
	r, err := run(true, cluster.CheckRecover)
	if err != nil {
		return r, err
	}
	if dryRun {
		return r, nil
	}
	return run(false, cluster.Recover)
}
