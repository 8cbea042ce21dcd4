package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/distribution/v3/health"
	"go.opentelemetry.io/otel"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Server is a running registry.
type Server struct {
	settings  *config.Settings
	config    *config.Config
	log       *slog.Logger
	storage   *backend.Storage
	host      *host
	http      *http.Server
	handler   http.Handler // serves requests once Run has been called
	proxies   trustedProxies
	listener  net.Listener
	scheduler *bulk.Scheduler // lets small requests go before the transfers and handshakes of s.http
	starting  *starting
	failed    chan error   // errors of the HTTP servers
	debug     *debugServer // serves health, metrics, and profiles; nil without http.debug.addr
	version   string       // version of the program
	statusKey string       // the secret for LocalStatusPath; "" without a data directory
	announced string       // the file that holds the registry's address; "" if not written

	tls          *serverTLS   // the TLS configuration and certificates; nil without TLS
	redirects    *http.Server // redirects plain HTTP to HTTPS; nil without http.tls.redirect
	local        *http.Server // serves local commands; nil unless client certificates are required
	stopRenewals func()       // stops the renewal of certificates; nil without http.tls.letsencrypt

	endChecks     context.CancelFunc
	requests      requests
	requestLog    observer // the access log or the terminal summary; nil if both are off
	ready         *readiness
	metrics       *registryMetrics
	monitor       *monitor
	failures      *failures
	refusals      *refusals
	former        *formerSettings
	uploads       abandonedUploads
	losses        losses
	unlinked      unlinked
	publicHost    *publicHost
	realm         *realm
	droppedLogins *droppedLogins
	startFiles    []startFile
	pages         *web.Handler
	search        *search.Index
	flush         func() error // sends the last traces; nil without tracing

	accessGuard *stall.Writer // queues the access log; nil unless that goes to a pipe or a socket
	auditGuard  *stall.Writer // queues the audit log; nil without one

	reloading     sync.Mutex // serializes Reload
	reloaders     []reloader
	failedReloads atomic.Pointer[[]problem.Problem] // the result of the last reload
	loaded        atomic.Pointer[config.Settings]   // the settings of the last successful reload, or of the start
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
func New(ctx context.Context, s *config.Settings, log *slog.Logger) (_ *Server, err error) {
	if len(s.Ignored) > 0 {
		log.Warn("the configuration file is from docker-registry; unsupported keys are ignored, see elliptics-registry convert-config",
			"ignored", strings.Join(s.Ignored, "; "))
	}
	warn(s, log)
	failures := newFailures()
	log = failure.Counting(log, failures.logged, failures.warned)
	server := &Server{settings: s, config: s.Config, log: log, version: s.Version, failures: failures, failed: make(chan error, 3)}
	server.loaded.Store(s)
	server.publicHost = newPublicHost(s.Config)
	server.uploads.limits = persistence
	server.startFiles = readStartFiles(s.Config)
	defer func() {
		if err != nil {
			_ = server.close()
		}
	}()
	// Detect errors before the storage is opened: a failed start should not leave a data directory
	// behind.
	parts, err := newHostParts(s, log)
	if err != nil {
		return nil, err
	}
	server.auditGuard = parts.audit.Guard()
	server.realm = newRealm(s, parts.url)
	server.droppedLogins = newDroppedLogins(parts.url, s.Config.HTTP.Prefix)
	server.refusals = newRefusals(s, parts.logins.areNeeded(s))
	server.refusals.wasRemoved = parts.logins.lacksPassword
	server.former = newFormerSettings(s, parts.trust, server.refusals.regressions)
	server.refusals.isNewRule = server.former.isNewRule
	checks := health.NewRegistry()
	if err := server.listen(s, checks); err != nil {
		return nil, err
	}
	var exports atomic.Pointer[task.Task]
	if tracingWanted() {
		if server.flush, err = startTraces(ctx, s.Version, &exports); err != nil {
			return nil, err
		}
	}
	parameters := s.Storage
	parameters.Progress, parameters.Waits = server.starting.report, server.starting.waits
	prepare := func(ctx context.Context, storage *backend.Storage) error {
		return server.prepare(ctx, storage, parts.bucket)
	}
	if server.storage, err = backend.OpenPrepared(ctx, parameters, prepare, log); err != nil {
		return nil, err
	}
	server.writeStatusKey(s.Storage.Embedded) // A command that finds the address needs the key.
	server.announce(s.Storage.Embedded, server.listener.Addr())
	if server.flush != nil {
		server.storage.Trace(traceGroups())
		exports.Store(server.storage.Store().Tasks().Task("traces"))
	}
	server.uploads.hasPeers = server.storage.Cluster != nil || s.Storage.Embedded == ""
	server.storage.Wait(ctx)
	if err := server.convert(tolerateStale(ctx, &s.Storage), s); err != nil {
		return nil, err
	}
	if err := server.checkOpened(ctx, parts.bucket); err != nil {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx)
	if server.host, err = newHost(tolerateStale(ctx, &s.Storage), s, parts, server.storage, log); err != nil {
		return nil, err
	}
	server.refusals.deleterOf = server.host.collector.DeleterOf
	if c := server.storage.Cluster; c != nil {
		server.onReload("the secret of the cluster", c.Reload)
		c.CompareSettings(func() map[string]string {
			c.SetUsersChanged(server.passwordsChanged())
			return commonSettings(s)
		})
		c.SetLoaded(loadedSettings(s, s, parts.trust))
	}
	if s.File != "" {
		server.onReload("log.level, policy, and signatures", func() error {
			defer server.pages.RulesChanged()
			return reloadConfiguration(s, server.setRules, log)
		})
	}
	if err := server.newFollowers(parts.followed); err != nil {
		return nil, err
	}
	if err := server.newBackup(ctx, parts.bucket); err != nil {
		return nil, err
	}
	checking, endChecks := context.WithCancel(ctx)
	server.endChecks = endChecks
	registerChecks(tolerateStale(checking, &s.Storage), s.Config, checks, server.host.store.Check, log)
	server.ready = &readiness{
		probe: server.host.records.Probe, storage: server.storage, nodes: server.storage.Nodes, checks: checks,
		cluster: server.storage.Cluster, servesStale: servesStale(&s.Storage),
		outdated: server.whyOutdated, hasBucket: parts.bucket != nil,
	}
	server.ready.tasks, server.ready.readOnly = server.host.records.Tasks(), options.ReadOnly(s.Config)
	server.monitor = server.newMonitor()
	server.metrics = newRegistryMetrics(s, server.storage, server.host, server.ready, server.monitor)
	server.pages = server.newPages(parts)
	server.host.event = func(method string, e api.Event) {
		server.metrics.event(method, e)
		if !e.Blob {
			server.pages.Changed(e.Repository)
		}
	}
	if server.debug != nil {
		server.debug.metrics, server.debug.ready = server.metrics.metrics.Handler(), server.ready
	}
	if !s.Config.Log.AccessLog.Disabled {
		server.requestLog = accessLog{accessLogger(s.Config.Log, server.accessOutput())}
	}
	if c := server.storage.Cluster; c != nil {
		c.ServeReport(server.monitor.report)
	}
	server.handler, server.proxies = server.routes(checks), parts.proxies
	return server, nil
}

// warn logs the warnings that check-config prints for a valid configuration.
func warn(s *config.Settings, log *slog.Logger) {
	for _, w := range slices.Concat(s.Tolerated, s.Warnings) {
		log.Warn(w)
	}
	if err := checkMachines(s.Storage.Cluster); err != nil {
		log.Warn("the list of cluster machines is invalid: " + err.Error())
	}
	if message := foreignImages(s.Storage.Embedded, config.DistributionRoot); message != "" {
		log.Warn(message)
	}
}

// ShowPushes replaces the access log with a summary for a terminal. It writes one line to out for
// each push and pull, and also writes the progress of a shutdown to out. It must be called before
// Run.
func (s *Server) ShowPushes(out io.Writer) {
	t := newTerminal(out)
	s.requestLog, s.requests.watch = t, t
}

// observers returns the observers that are notified of all requests.
func (s *Server) observers() []observer {
	list := []observer{&s.requests, s.metrics, s.failures, s.refusals, s.publicHost, &s.uploads, s.realm, s.droppedLogins}
	if s.requestLog != nil {
		list = append(list, s.requestLog)
	}
	if s.flush != nil {
		list = append(list, requestSpans{otel.Tracer(tracerName)})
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
	s.log.Info("serving", "address", s.listener.Addr().String(), "version", s.version)
	s.handler = observe(s.handler, s.config.HTTP.Prefix, s.proxies, s.observers())
	stopWatching := s.watchFailures(ctx)
	close(s.starting.serves)
	warnWithoutAuthentication(s.settings, s.listener.Addr(), s.log)
	s.logWarning(systemd.Ready(s.status()))
	stopFollowing, stopBackup := s.host.startFollowers(ctx), s.startBackup(ctx)
	var err error
	select {
	case err = <-s.failed:
		err = fmt.Errorf("serve: %w", err)
	case <-ctx.Done():
		s.ready.stopping.Store(true)
		s.logWarning(systemd.Stopping("waiting for requests"))
		err = s.requests.drain(s.http, s.config.HTTP.DrainTimeout, s.log)
	}
	stopWatching()
	stopFollowing()
	stopBackup()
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
	if s.announced != "" {
		_ = os.Remove(s.announced) // If this fails, the next start replaces the file.
		_ = os.Remove(filepath.Join(filepath.Dir(s.announced), statusKeyFile))
	}
	if s.debug != nil {
		errs = append(errs, s.debug.close())
	}
	if s.endChecks != nil {
		s.endChecks()
	}
	if s.requests.watch != nil {
		s.requests.watch.close()
	}
	if s.monitor != nil {
		s.monitor.close()
	}
	if s.pages != nil {
		s.pages.Close()
	}
	if s.metrics != nil {
		s.metrics.close()
	}
	if s.host != nil {
		s.host.close()
	}
	if s.storage != nil {
		errs = append(errs, s.storage.Close())
	}
	if s.flush != nil {
		s.logWarning(s.flush())
	}
	s.logLostLines()
	return errors.Join(errs...)
}
