package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/pages"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

// Server serves a registry over HTTP.
type Server struct {
	settings  *config.Settings
	config    *config.Config
	log       *slog.Logger
	extension Extension

	storage  *backend.Storage
	dir      datadir.Dir // set once the storage is open
	registry *registry.Registry
	ready    *ready.Readiness
	traffic  *traffic.Watcher
	monitor  *status.Monitor
	pages    *web.Handler

	markerFile   exposure.File    // used only with a data directory
	markerRecord *exposure.Record // nil on a single server

	http      *http.Server
	listener  net.Listener
	starting  *boot.Progress  // handles requests until Run is called
	handler   http.Handler    // handles requests from then on
	scheduler *bulk.Scheduler // lets small requests go before the transfers and handshakes of s.http
	bursts    *burstPacer     // used only without TLS
	failed    chan error      // errors of the HTTP servers, and a late refusal by the marker
	debug     *debugServer    // serves health, metrics, and profiles; nil without http.debug.addr
	statusKey string          // the secret for LocalStatusPath; "" without a data directory

	tls          *certs.TLS   // the TLS configuration and certificates; nil without TLS
	redirects    *http.Server // redirects plain HTTP to HTTPS; nil without http.tls.redirect
	local        *http.Server // serves local commands; nil unless client certificates are required
	stopRenewals func()       // stops the renewal of certificates; nil without http.tls.letsencrypt

	proxies  observe.TrustedProxies
	requests observe.InFlight
	logs     *observe.LogOutputs
	tracing  *observe.Tracing // nil without tracing

	reloading sync.Mutex // serializes Reload
	reloaders []reloader
}

const (
	headerTimeout = 30 * time.Second
	idleTimeout   = 2 * time.Minute
)

// New starts listening and opens the storage. Unreachable storage is not an error: the registry
// responds with 503 until the storage is available.
//
// Requests wait until Run is called. If that takes longer than startWait, they get a 503 that
// reports the progress of the startup.
//
// Canceling ctx after New has returned does not close the server, because requests in progress must
// be able to finish.
//
// The server writes its messages to log. Only the packages of CNCF Distribution write to the global
// logger instead, which Logging configures.
func New(ctx context.Context, settings *config.Settings, log *slog.Logger) (*Server, error) {
	return NewExtended(ctx, settings, Extension{}, log)
}

// NewExtended is like New, and adds an extension to the server.
func NewExtended(ctx context.Context, settings *config.Settings, extension Extension, log *slog.Logger) (*Server, error) {
	s, err := newServer(ctx, settings, extension, log)
	if errors.Is(err, errIndexDamaged) {
		log.Warn("starting again with a rebuilt index", "error", err)
		return newServer(ctx, settings, extension, log)
	}
	return s, err
}

var errIndexDamaged = errors.New("the storage's index is damaged")

func newServer(ctx context.Context, settings *config.Settings, extension Extension, log *slog.Logger) (_ *Server, err error) {
	if len(settings.Ignored) > 0 {
		log.Warn("the configuration file is from docker-registry; unsupported keys are ignored, see elliptics-registry convert-config",
			"ignored", strings.Join(settings.Ignored, "; "))
	}
	warn(settings, log)
	failures := traffic.NewFailures()
	log = failure.Counting(log, failures.Logged, failures.Warned)

	// Detect errors before the storage is opened: a failed start should not leave a data directory
	// behind.
	startFiles := status.ReadStartFiles(settings.Config)
	parts, err := registry.NewParts(settings, log)
	if err != nil {
		return nil, err
	}
	s := &Server{
		settings: settings, config: settings.Config, log: log, proxies: parts.Proxies, failed: make(chan error, 4),
		extension: extension, logs: observe.NewLogOutputs(settings.Config.Log, parts.Audit.Guard(), failures.Logged),
	}
	defer func() {
		if err == nil {
			return
		}
		if s.storage != nil && s.storage.FoundIndexDamage() {
			err = fmt.Errorf("%w: %w", errIndexDamaged, err)
		}
		_ = s.close()
	}()
	habits := traffic.ReadHabits(settings)
	if err := s.checkMarkerFile(habits); err != nil {
		return nil, err
	}
	if err := s.listen(habits.HandshakeFailed); err != nil {
		return nil, err
	}
	if s.tracing, err = observe.StartTracing(ctx, settings.Version); err != nil {
		return nil, err
	}
	if err := s.openStorage(ctx, parts); err != nil {
		return nil, err
	}
	if err := s.checkMarkerFile(habits); err != nil { // A recovery may have changed the file.
		return nil, err
	}

	ctx = context.WithoutCancel(ctx)
	parts.PublicCache = exposure.PublicUpstreams(settings, s.listener.Addr().Network(), s.listener.Addr().String())
	if s.registry, err = registry.New(ctx, settings, parts, s.storage, s.hooks(), log); err != nil {
		return nil, err
	}
	s.ready = ready.New(ctx, settings, s.storage, s.registry.Images, s.registry.WhyOutdated, log)
	s.traffic = traffic.NewWatcher(s.registry, failures, habits)
	s.monitor = status.New(status.Options{
		Registry: s.registry, Ready: s.ready, Traffic: s.traffic, Logs: s.logs, TLS: s.tls, StartFiles: startFiles,
		Extra: s.extension.problemSources(s.registry.Images),
	})
	s.pages = pages.New(s.registry, s.whenReady(s.registry.API), s.ready, s.monitor, log)
	s.handler = s.routes()
	s.registerReloaders()
	return s, nil
}

// openStorage opens the storage, tells local commands where the server listens, and waits until the
// storage is fit to serve.
func (s *Server) openStorage(ctx context.Context, parts registry.Parts) (err error) {
	loader := boot.NewLoader(s.settings, parts.Bucket, s.starting, s.blockedStatus, s.log)
	if s.storage, err = loader.Open(ctx); err != nil {
		return err
	}
	s.dir = datadir.Dir{Path: s.settings.Storage.Embedded, IsOwned: s.storage.OwnsDirectory}
	s.writeStatusKey() // A command that finds the address needs the key.
	s.announce(s.listener.Addr())
	if s.tracing != nil {
		s.tracing.TraceStorage(s.storage)
	} else if s.extension.Tracer != nil {
		s.storage.Trace(s.extension.Tracer)
	}
	if err := loader.Load(ctx, s.storage, s.checkMarkerRecord); err != nil {
		return err
	}
	if err := loader.Import(ctx, s.storage, s.extension.Import); err != nil {
		return err
	}
	if c := s.storage.Cluster; c != nil {
		status.ShareSettings(c, s.settings, parts.Trust)
	}
	return nil
}

// hooks keeps the metrics and the caches of the pages up to date.
func (s *Server) hooks() registry.Hooks {
	return registry.Hooks{
		Event: func(method string, e api.Event) {
			s.monitor.Metrics.Event(method, e)
			if e.Action == api.ActionDelete {
				s.pages.DeletionsChanged(e.Repository)
			} else if !e.Blob {
				s.pages.Changed(e.Repository)
			}
		},
		Changed: func(repository string) { s.pages.Changed(repository) },
	}
}

// warn logs the warnings that check-config prints for a valid configuration.
func warn(s *config.Settings, log *slog.Logger) {
	for _, w := range slices.Concat(s.Tolerated, s.Warnings) {
		log.Warn(w)
	}
	if err := checkMachines(s.Storage.Cluster); err != nil {
		log.Warn("the list of cluster machines is invalid: " + err.Error())
	}
	if message := boot.ForeignImages(s.Storage.Embedded, config.DistributionRoot); message != "" && s.DistributionRoot == "" {
		log.Warn(message)
	}
}

// observers returns the observers that are notified of all requests.
func (s *Server) observers() []observe.Observer {
	list := []observe.Observer{&s.requests}
	if s.debug != nil && s.config.HTTP.Debug.Prometheus.Enabled {
		list = append(list, s.monitor.Metrics)
	}
	list = append(list, s.traffic.Observers()...)
	if s.logs.AccessLog != nil {
		list = append(list, s.logs.AccessLog)
	}
	if s.tracing != nil {
		list = append(list, s.tracing)
	}
	return list
}

// Addr returns the address of the registry.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Storage returns the storage of the registry.
func (s *Server) Storage() *backend.Storage { return s.storage }

// Run serves until ctx is done. It then waits up to http.draintimeout for requests in progress,
// aborts the remaining requests, lets them store the data they received, and closes the server. It
// must be called exactly once.
func (s *Server) Run(ctx context.Context) error {
	s.log.Info("serving", "address", s.listener.Addr().String(), "version", s.settings.Version)
	s.handler = observe.Handler(s.handler, s.config.HTTP.Prefix, s.proxies, s.observers())
	stopMarking := s.updateMarker(ctx)
	stopWatching := s.monitor.Start(ctx)
	s.starting.Finish()
	s.log.Info(s.listeningMessage())
	warnWithoutAuthentication(s.settings, s.listener.Addr(), s.log)
	s.logWarning(systemd.Ready(s.status()))
	stopRegistry := s.registry.Start(s.scheduler.Attach(ctx, "")) // Followers decode deltas as bulk work.
	stopExtension := s.extension.start(ctx, s.storage, s.registry.Images)
	var err error
	select {
	case err = <-s.failed:
		err = fmt.Errorf("serve: %w", err)
	case <-ctx.Done():
		s.ready.SetStopping()
		s.registry.ScanQueue.Stop()
		s.logWarning(systemd.Stopping("waiting for requests"))
		err = s.requests.Drain(s.http, s.config.HTTP.DrainTimeout, s.logs.Terminal, s.log)
	}
	stopExtension()
	stopWatching()
	stopMarking()
	stopRegistry()
	return errors.Join(err, s.close())
}

// close releases everything that New opened, starting with the listeners and finishing with the
// storage and the tracer.
func (s *Server) close() error {
	var errs []error
	if s.stopRenewals != nil {
		s.stopRenewals()
	}
	if s.redirects != nil {
		errs = append(errs, s.redirects.Close())
	}
	if s.http != nil {
		errs = append(errs, s.http.Close())
	}
	if s.listener != nil {
		_ = s.listener.Close() // Serve has already closed it, if Serve was called.
	}
	if s.scheduler != nil {
		s.scheduler.Close()
	}
	if s.local != nil {
		errs = append(errs, s.local.Close())
	}
	_ = s.dir.Remove(datadir.Address) // If this fails, the next start replaces the file.
	_ = s.dir.Remove(datadir.StatusKey)
	if s.debug != nil {
		errs = append(errs, s.debug.close())
	}
	if s.ready != nil {
		s.ready.Close()
	}
	if s.logs.Terminal != nil {
		s.logs.Terminal.Close()
	}
	if s.monitor != nil {
		s.monitor.Close()
	}
	if s.pages != nil {
		s.pages.Close()
	}
	if s.registry != nil {
		s.registry.Close()
	}
	if s.storage != nil {
		errs = append(errs, s.storage.Close())
	}
	if s.tracing != nil {
		s.logWarning(s.tracing.Close())
	}
	s.logs.LogLostLines(s.log)
	return errors.Join(errs...)
}
