// Package csi is the driver for the Container Storage Interface, 'dfs csi' (docs/design/csi.md).
// The controller turns volumes into directories with quotas, through the SDK. The node plug-in
// binds them from the node's mount into pods. Package kube makes the calls to Kubernetes' API.
//
// # Invariants
//
// A volume exists exactly while its directory "data" does, and one command gives that name to a
// complete tree. Both programs keep their state only in the cluster, the kernel's mount table and
// the kubelet's directories, so they can be killed at any moment. The plug-in never leaves a target
// without a mount while a pod may use it, and removes nothing but empty directories.
//
// # Locks and goroutines
//
// The controller locks a snapshot's name before a volume's name. controller.mu is a leaf. These
// locks only save work: two controllers may run at once. Each creation and the sweep have a
// goroutine, which close joins. The plug-in locks a target. It makes each call that can block on a
// mount in a goroutine that nothing joins, because the kernel may never return from it.
package csi
