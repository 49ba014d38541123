package deploy

import (
	"flag"
	"os"
	"os/exec"
	"strings"
	"testing"

	"dfs/internal/suite"
)

var rewrite = flag.Bool("rewrite", false, "render the manifests again")

const (
	manifests = "manifests/dfs.yaml"
	preface   = "# Rendered from deploy/helm/dfs by 'make gen ONLY=manifests'. Do not edit. docs/guide/kubernetes.md says how to install it.\n"
	snapshots = "--api-versions=snapshot.storage.k8s.io/v1"
)

// render returns what 'helm template' prints for the chart, without blank lines, in which releases
// of Helm differ.
func render(t *testing.T, args ...string) (string, error) {
	t.Helper()
	suite.Long(t)
	suite.Need(t, "helm")
	// The go command caches a result until a file that the test itself has read changes.
	if err := os.CopyFS(t.TempDir(), os.DirFS("helm")); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "helm", append([]string{"template", "dfs", "helm/dfs", "--namespace=dfs"}, args...)...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	return strings.Join(strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), "\n") + "\n", err
}

func TestManifestsMatchTheChart(t *testing.T) {
	got, err := render(t, "--set=masters=MASTERS,tokenSecret=dfs-provisioner-token", snapshots)
	if err != nil {
		t.Fatal(got)
	}
	if *rewrite {
		if err := os.WriteFile(manifests, []byte(preface+got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(manifests); err != nil || string(have) != preface+got {
		t.Errorf("%s differs from the chart (%v); run 'make gen ONLY=manifests'", manifests, err)
	}
}

func TestValues(t *testing.T) {
	const good = "--set=masters=a,token=dfs1-client-abc "
	for _, c := range []struct {
		args       string
		fails      bool
		has, lacks string
	}{
		{args: "--set=token=dfs1-client-abc", fails: true, has: "set masters"},
		{args: "--set=masters=a", fails: true, has: "set token"},
		{args: "--set=masters=a --is-upgrade", has: "optional: true"},
		{args: "--set=masters=a,token=dfs1-admin-abc", fails: true, has: "--provisioner"},
		{args: good + "--set=tokenSecret=mine", fails: true, has: "only one"},
		{args: good + "--set=masters={a,b:1}", has: `"--masters=a,b:1"`},
		{args: good + `--set=masters=a\,b`, has: `"--masters=a,b"`},
		{args: good + "--set=mount.options={noatime,close=async}", fails: true, has: "close=async"},
		{args: good + "--set=mount.options={noatime,noacl}", has: `"--options=noatime,noacl"`},
		{args: good + "--set=storageClass.mode=2770", fails: true, has: "--set-string"},
		{args: good + "--set-json=storageClass.uid=1000650000", has: `uid: "1000650000"`},
		{args: good + "--set=storageClass.gid=0 --set-string=storageClass.mode=0770", has: "gid: \"0\"\n  mode: \"0770\"", lacks: "uid:"},
		{args: good, lacks: "parameters:"}, // a mode would open the copy of a closed volume
		{args: good, has: "kind: StorageClass", lacks: "VolumeSnapshotClass"},
		{args: good, has: "csi-resizer", lacks: "csi-snapshotter"},
		{args: good, has: "add --set snapshots.enabled=true"},
		{args: good, has: "maxSurge: 0", lacks: "maxSurge: 1"},
		{args: good + "--set=mount.surge=true", has: "maxSurge: 0", lacks: "maxSurge: 1"}, // a value of release 0.8.0
		{args: good, has: "dnsPolicy: ClusterFirstWithHostNet", lacks: "dnsPolicy: Default"},
		{args: good + snapshots, has: "kind: VolumeSnapshotClass"},
		{args: good + snapshots + " --set=snapshots.enabled=false", lacks: "csi-snapshotter"},
	} {
		got, err := render(t, strings.Fields(c.args)...)
		if (err != nil) != c.fails || !strings.Contains(got, c.has) || c.lacks != "" && strings.Contains(got, c.lacks) {
			t.Errorf("%+v: %v\n%.500s", c, err, got)
		}
	}
}

// The sidecars that 'make interop ONLY=kubernetes' builds must be those that users get.
func TestSidecarVersions(t *testing.T) {
	values, err1 := os.ReadFile("helm/dfs/values.yaml")
	module, err2 := os.ReadFile("../tools/kubernetes/sidecars/go.mod")
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	for _, name := range []string{"provisioner", "resizer", "snapshotter"} {
		_, rest, _ := strings.Cut(string(values), "/csi-"+name+":")
		version, _, _ := strings.Cut(rest, "\n")
		major, _, _ := strings.Cut(version, ".")
		if !strings.Contains(string(module), "/external-"+name+"/"+major+" "+version) {
			t.Errorf("the chart has the %s %q, and tools/kubernetes/sidecars/go.mod another", name, version)
		}
	}
}
