// Package kube gives the pods of the Helm chart their logins. The controller keeps its own login in
// one Kubernetes Secret, and a token for the nodes in another. A mount pod logs its node in with
// that token, and then becomes the node's mount. Package csi has the driver, which knows nothing of
// Kubernetes' API, and therefore also asks this package whether a volume or snapshot is in use.
//
// The chart creates both Secrets empty, so no pod needs the permission to create one. Every write
// names the version that it has read, so controllers that overlap in an upgrade need no lock.
//
// A login under a member's name invalidates that member's earlier certificate. Nothing here
// therefore logs in again merely because the masters do not answer.
//
// Goroutines: runGuard has one, which decides when a stopped guard unmounts.
package kube
