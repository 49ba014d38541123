package config

import (
	"fmt"
	"slices"
	"time"

	"dfs/chunkserver"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/master/settings"
)

// LogSettings are shared by all daemons.
type LogSettings struct {
	LogLevel   string `toml:"log_level" choice:"off, error, warn, info, debug or trace" usage:"off, error, warn, info, debug or trace"`
	LogFormat  string `toml:"log_format" choice:"text, json or auto" usage:"text, json, or auto: json when standard error is not a terminal"`
	HTTPListen string `toml:"http_listen" address:"own" empty:"allowed" usage:"host:port to serve /metrics for Prometheus and /healthz on, without encryption or authentication; any address; they reveal version, load, capacity and disk paths, but no file names, users or data; empty: none"`
	Pprof      string `toml:"pprof" address:"own" empty:"allowed" usage:"host:port to serve Go profiles on (/debug/pprof/); loopback only; empty: none"`
}

// Master configure `dfs master`.
type Master struct {
	Dir             string       `toml:"dir" usage:"where the metadata lives"`
	Cluster         string       `toml:"cluster" empty:"allowed" usage:"id of the cluster whose metadata dir has, as 'dfs init' writes it: where nothing is, a disk is not mounted; empty: any, and where nothing is a new cluster begins"`
	Existing        bool         `toml:"-"` // dir must already hold a cluster, as with Cluster, but of any id
	Listen          string       `toml:"listen" address:"own" usage:"host:port to serve on; loopback only, unless there is a tls_dir"`
	Masters         []string     `toml:"masters" address:"others" empty:"allowed" usage:"host:port of other masters, one of which this one finds when it joins them"`
	Deployment      string       `toml:"deployment" empty:"allowed" usage:"id that 'dfs relocate' has given the cluster, the same on all its servers; empty: it has not been relocated"`
	TLSDir          string       `toml:"tls_dir" empty:"allowed" usage:"where the key of the cluster's CA is; empty: connections are not encrypted"`
	Insecure        string       `toml:"insecure" choice:"on or off" usage:"on: programs that know no certificates get in, too; loopback only"`
	BackupDir       string       `toml:"backup_dir" empty:"allowed" usage:"where a backup is made every hour, best on another disk; the last 24 stay, and one a day for four weeks; empty: none is made"`
	AuditLog        string       `toml:"audit_log" empty:"allowed" usage:"file that gets a line for each call of a client about the tree: who, from where, what, allowed or not; empty: none"`
	settings.Values              // the cluster-wide settings
	Configured      []conf.Given `toml:"-"` // those that this configuration sets
	CacheSize       conf.Size    `toml:"cache_size" range:"1MiB to 1TiB" usage:"memory for metadata caches"`
	MemoryLimit     conf.Size    `toml:"memory_limit" range:"0 to 1PiB" usage:"heap size above which garbage is collected more often; not a hard limit; 0: none"`
	LogSettings
}

// Chunkserver configure `dfs chunkserver`.
type Chunkserver struct {
	Dirs          []string      `toml:"dirs" usage:"data directories, one per disk"`
	Listen        string        `toml:"listen" address:"own" usage:"host:port to serve on; loopback only, unless there is a tls_dir"`
	Advertise     string        `toml:"advertise" empty:"allowed" usage:"host, or host:port, that others dial; empty: listen's, or the address that leads to the master when that is 0.0.0.0 or [::]"`
	TLSDir        string        `toml:"tls_dir" empty:"allowed" usage:"where this server's certificate is, as 'dfs join' has got it; empty: connections are not encrypted"`
	Insecure      string        `toml:"insecure" choice:"on or off" usage:"on: programs that know no certificates get in, too; loopback only"`
	Masters       []string      `toml:"masters" address:"others" usage:"host:port of every master"`
	Deployment    string        `toml:"deployment" empty:"allowed" usage:"id that 'dfs relocate' has given the cluster, the same on all its servers; empty: it has not been relocated"`
	Rack          string        `toml:"rack" empty:"allowed" usage:"failure domain"`
	LocalReads    string        `toml:"local_reads" choice:"on or off" usage:"on or off: clients on this machine that run as the same user, or root, read replicas from the disk directly"`
	Reserve       conf.Size     `toml:"reserve" range:"0 to 1PiB" usage:"space kept free on each disk; 0: a twentieth of it, at most 1GiB"`
	ScrubInterval time.Duration `toml:"scrub_interval" range:"1s to 87600h" usage:"time in which every replica is read and verified once"`
	ScrubRate     conf.Size     `toml:"scrub_rate" range:"1KiB to 1TiB" usage:"bytes verified per second on each disk"`
	PackAfter     time.Duration `toml:"pack_after" range:"0s to 87600h" usage:"how long nobody must have used the replicas of small files before they are moved to a file that they share; 0: never"`
	LogSettings
}

// DefaultMaster and DefaultChunkserver return the default configurations.
func DefaultMaster() *Master {
	return &Master{
		Dir: "dfs-master", Listen: "127.0.0.1:" + cli.DefaultMasterPort, Insecure: "off", Values: settings.Default(),
		CacheSize: 96 * dfs.MiB, MemoryLimit: 512 * dfs.MiB,
		LogSettings: LogSettings{LogLevel: "info", LogFormat: "auto"},
	}
}

// DefaultChunkserver returns a chunkserver's default settings.
func DefaultChunkserver() *Chunkserver {
	return &Chunkserver{
		Dirs: []string{"dfs-chunks"}, Listen: "127.0.0.1:7410", Masters: []string{"127.0.0.1:" + cli.DefaultMasterPort},
		Rack: "default-rack", Insecure: "off", LocalReads: "on",
		ScrubInterval: 7 * 24 * time.Hour, ScrubRate: 32 * dfs.MiB, PackAfter: chunkserver.DefaultPackAfter,
		LogSettings: LogSettings{LogLevel: "info", LogFormat: "auto"},
	}
}

// DirFromInit reports whether the master's directory comes from a file that 'dfs init' generated,
// which means that the directory held a cluster. Files from earlier releases do not name the
// cluster's id.
func (l *Layered) DirFromInit() bool {
	return l.generatedFile != "" && l.Origin["dir"] == l.generatedFile
}

// ClusterSettings returns the cluster-wide settings that a master's configuration sets.
func (l *Layered) ClusterSettings() (given []conf.Given) {
	for _, k := range l.Settings() {
		if isOfCluster(k.Name) && l.Origin[k.Name] != "default" {
			given = append(given, conf.Given{Name: k.Name, Value: k.Text(), Origin: l.Origin[k.Name]})
		}
	}
	return given
}

// isOfCluster reports whether a master's key is a cluster-wide setting.
func isOfCluster(key string) bool {
	return slices.ContainsFunc(conf.Keys(&settings.Values{}), func(k conf.Key) bool { return k.Name == key })
}

// DaemonSettings returns the default configuration of each daemon.
func DaemonSettings() []*Layered {
	return []*Layered{
		NewLayered("master", DefaultMaster()), NewLayered("chunkserver", DefaultChunkserver()),
		NewLayered("gateway", DefaultGateway()),
	}
}

// These are the gateway's default ports, for a cluster without and with certificates.
const (
	GatewayPort      = "7440"
	GatewayHTTPSPort = "7443"
)

// Gateway configure `dfs gateway`.
type Gateway struct {
	Masters     []string  `toml:"masters" address:"others" empty:"allowed" usage:"host:port of the masters; empty: those of the current cluster, as 'dfs login' has noted it"`
	Listen      string    `toml:"listen" empty:"allowed" usage:"host:port to serve on; empty: port 7443 of all addresses for a cluster with certificates, else 127.0.0.1:7440"`
	URL         string    `toml:"url" empty:"allowed" usage:"the address at which people reach it, as https://example.org/dfs; needed behind a proxy; empty: by listen and the machine's name"`
	HTTPS       string    `toml:"https" choice:"on, off or auto" usage:"auto: on for a cluster with certificates, or with cert; off: loopback only, for a proxy on this machine"`
	Cert        string    `toml:"cert" empty:"allowed" usage:"file with the certificate for HTTPS and its chain, in PEM, read anew when it changes; empty: the gateway signs one itself"`
	Key         string    `toml:"key" empty:"allowed" usage:"file with the private key of cert"`
	TLSDir      string    `toml:"tls_dir" empty:"allowed" usage:"where the gateway's login is, and the certificate that it has signed; empty: where 'dfs login' keeps this user's"`
	AccessLog   string    `toml:"access_log" empty:"allowed" usage:"file that gets a line for each request: time, address, user, key id, operation, path, status, bytes and duration; empty: none"`
	UserMetrics string    `toml:"user_metrics" choice:"on or off" usage:"on: add requests and bytes by user name and key id to /metrics, which has no authentication"`
	MemoryLimit conf.Size `toml:"memory_limit" range:"0 to 1PiB" usage:"heap size above which garbage is collected more often; not a hard limit; 0: none"`
	LogSettings
}

// DefaultGateway returns a gateway's default settings.
func DefaultGateway() *Gateway {
	return &Gateway{HTTPS: "auto", UserMetrics: "off", MemoryLimit: 256 * dfs.MiB, LogSettings: LogSettings{LogLevel: "info", LogFormat: "auto"}}
}

// MasterSettingsIn reads a master's configuration file.
func MasterSettingsIn(path string) (*Master, error) {
	settings := DefaultMaster()
	return settings, NewLayered("master", settings).LoadFile(path)
}

// ParseDeployment parses the deployment key of a server's configuration.
func ParseDeployment(text string) (dfs.Deployment, error) {
	d, ok := dfs.ParseDeployment(text)
	if !ok {
		return "", fmt.Errorf("deployment is %q: want the id that 'dfs relocate' prints", text)
	}
	return d, nil
}

// AuthorityFile is the file in a master's tls_dir that holds the CA's certificate and key.
const AuthorityFile = "ca.pem"

// ChunkserverFile is the certificate in a chunkserver's tls_dir.
const ChunkserverFile = "certificate.pem"

const (
	// DefaultConfigDir holds the configuration files of the daemons.
	DefaultConfigDir = "/etc/dfs"
	// GeneratedMark begins each file that dfs has generated.
	GeneratedMark = "# Written by dfs."
)
