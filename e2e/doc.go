// Package e2e tests the real binary with real clients: Docker, podman, buildah, containerd, skopeo,
// crane, oras, regctl, helm, notation, and the OCI conformance suite. It also injects faults:
// killed processes, lost nodes, and full disks. The package contains only tests. They need the
// build tag e2e, root, and the programs that e2e_programs in .ci/run installs, such as dockerd,
// podman, cosign, garage, helm, and minio:
//
//	go test -tags e2e ./e2e
//
// A test whose requirements are missing fails. The flag -program makes any test use an existing
// binary.
//
// The randomized tests are short by default. The following command starts long runs of
// TestDamagedDataDirectory and of TestDiskThatFails, which injects errors through a FUSE file
// system (tools/faultfs):
//
//	E2E_DAMAGE=1000 E2E_DISK=200 go test -tags e2e -timeout 2h -v -run 'DamagedData|DiskThatFails' ./e2e
//
// Other tests have their own variables:
//
//   - E2E_CLIENTS=DIR enables TestCurrentClients, with a directory from tools/debian-clients.sh.
//   - E2E_EVICTION=1024 sets the size of the disks in TestEvictionHoldsTenDisks to 1024 MiB.
//   - E2E_FULL=1 enables the slow tests of full disks.
//   - E2E_GROWTH=10240 fills the cluster in TestGrowAndRejoinWithData with 10240 MiB.
//   - E2E_MEMORY=1024 sets the size of each layer in TestMemory to 1024 MiB.
//   - E2E_RECOVERY=100 makes the tests whose names begin with TestDiskIsLost destroy 100 disks.
//   - E2E_LIFE=10m runs TestLife for ten minutes, and -seed repeats an earlier run.
//
// TestChaosGroups and TestChaosCluster run separately, through "make test-chaos".
package e2e
