package driver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groupcheck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distlog"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Name is the name of the driver in a configuration: storage.elliptics.
const Name = "elliptics"

func init() { factory.Register(Name, driverFactory{}) }

type driverFactory struct{}

// Create returns a driver with its own client, configured by the storage.elliptics section. It
// waits up to waittimeout for a quorum, because Distribution's tools give up at the first error.
// Without a quorum, it still returns the driver, which starts to work once there is one. For
// parameters from AsParameters, it returns the driver that they hold. The driver logs to
// Distribution's log. A new store on the nodes of several groups needs the parameter groups.
func (driverFactory) Create(ctx context.Context, parameters map[string]any) (storagedriver.StorageDriver, error) {
	if d, ok := parameters[driverKey].(*Driver); ok {
		return d, nil
	}
	p, err := config.ParseParameters(parameters)
	if err != nil {
		return nil, err
	}
	if p.Embedded != "" {
		return nil, fmt.Errorf("storage.%s.embedded: this program has no embedded node; set storage.%s.nodes", Name, Name)
	}
	logger := slog.New(distlog.Handler(logrus.StandardLogger()))
	cfg, err := p.ClientConfig(logger)
	if err != nil {
		return nil, err
	}
	client, err := elliptics.New(cfg)
	if err != nil {
		return nil, err
	}
	omitsGroups := parameters["nodes"] != nil && parameters["groups"] == nil && parameters["elliptics_groups"] == nil
	if omitsGroups {
		survey := groupcheck.AwaitSurvey(ctx, client, &p, []string{format.DirKey("/")}, startTimeout(p))
		if err := survey.CheckDefaultGroups(); err != nil {
			return nil, errors.Join(err, client.Close())
		}
	}
	mode := modeFor(ctx)
	d, err := makeDriver(ctx, client, p, Options{Mode: mode, Logger: logger}, client.Close)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	err = awaitQuorum(ctx, client, d.files.store, p)
	switch {
	case err != nil && mode == Collect:
		logger.Error("garbage collection needs every group; start the missing servers", "error", err)
	case err != nil:
		logger.Error("the storage cannot be reached yet", "error", err)
	case mode == Serve:
		_ = d.files.fs.InitTrash(ctx) // Without the cursor, the first scan of the trash is only slower.
	}
	if mode == Serve {
		if err := d.files.store.Groups().CheckListed(ctx); err != nil {
			logger.Warn("the trash is not emptied, and writes get fewer replicas", "error", err)
		}
		d.files.startBackground(ctx, client)
	}
	return d, nil
}

// modeFor returns the mode for the context that the factory has received. Distribution's registry
// passes its application. Its garbage-collect does not identify itself, so every other caller gets
// the mode that is safe for a collection.
func modeFor(ctx context.Context) Mode {
	if _, isRegistry := ctx.(http.Handler); isRegistry {
		return Serve
	}
	return Collect
}

func startTimeout(p config.Parameters) time.Duration { return cmp.Or(p.WaitTimeout, 5*time.Second) }

// awaitQuorum waits until the client has connected to or tried each group, and enough groups
// respond. After waittimeout, it returns the last error.
func awaitQuorum(ctx context.Context, client *elliptics.Client, s *store.Records, p config.Parameters) error {
	waitCtx, cancel := context.WithTimeout(ctx, startTimeout(p))
	defer cancel()
	for {
		_ = client.Wait(waitCtx, p.Groups...) // Check returns a more detailed error.
		err := s.Check(ctx)
		if err == nil || waitCtx.Err() != nil {
			return err
		}
		_ = sleep.For(waitCtx, 50*time.Millisecond)
	}
}

// driverKey is the name of the parameter whose value is an existing driver. Configuration files and
// environment variables cannot contain a value of that type.
const driverKey = "driver"

// AsParameters returns parameters for which Distribution's factory returns d. It is meant for
// programs that create the driver before Distribution's app.
func (d *Driver) AsParameters() map[string]any { return map[string]any{driverKey: d} }
