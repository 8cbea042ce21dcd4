package boot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// conversionReportInterval is how often the progress of a conversion is reported.
const conversionReportInterval = 5 * time.Second

// convert migrates the images in the data directory if they are still in the storage format of the
// registry's first versions. It does nothing if the registry is read-only or uses external
// Elliptics nodes. In these two cases, the operator must run the conversion separately, and the
// registry refuses to serve until the conversion is done.
func (l *Loader) convert(ctx context.Context, storage *backend.Storage) error {
	if storage.Node == nil || options.ReadOnly(l.settings.Config) {
		return nil
	}
	records := storage.Store()
	if err := upgrade.Check(ctx, records); !errors.Is(err, upgrade.ErrNeeded) {
		// Either no conversion is needed, or the format could not be checked. In the second case,
		// the registry checks the format again.
		return nil
	}
	opt := upgrade.Options{Logger: l.log}
	parts, err := options.Images(l.settings, l.log)
	if err != nil {
		return err
	}
	opt.Origin = parts.Origin
	c, err := upgrade.New(records, opt)
	if err != nil {
		return err
	}
	l.log.Warn("converting the images of an earlier version, which cannot read them afterwards: a downgrade needs a copy of the directory made before",
		"directory", l.settings.Storage.Embedded)
	stop := loop.Start(ctx, func(ctx context.Context) {
		for range loop.Every(ctx, conversionReportInterval) {
			l.starting.say(conversionStatus(c.Progress()))
		}
	})
	defer stop()
	began := time.Now()
	report, err := c.Run(ctx)
	if errors.Is(err, images.ErrOrigin) {
		return err
	}
	if err != nil {
		return fmt.Errorf("cannot convert the images of an earlier version: %w; the next start continues the conversion", err)
	}
	l.log.Warn("converted the images of an earlier version", "repositories", report.Repositories, "manifests", report.Manifests,
		"tags", report.Tags, "blobs", report.Blobs, "problems", len(report.Problems), "took", time.Since(began).Round(time.Millisecond).String())
	return nil
}

// conversionStatus describes the progress of a conversion.
func conversionStatus(p upgrade.Progress) string {
	if p.Removing {
		return "the registry is starting: removing the records of an earlier version"
	}
	return fmt.Sprintf("the registry is starting: converted %d of %d repositories of an earlier version", p.Repositories, p.Of)
}
