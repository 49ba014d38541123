package setup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/vfs"
	"dfs/internal/wording"
)

// JoinCommand returns `dfs join`.
func JoinCommand(env *cli.Env) *cobra.Command {
	j := joiner{env: env}
	var asJSON bool
	c := &cobra.Command{
		Use: "join ADDRESS TOKEN", Short: "Add this machine to a cluster as a chunkserver or master", Args: cobra.ExactArgs(2),
		Long: `Add this machine as a chunkserver to the cluster whose master is at ADDRESS. Get the token from 'dfs init' or 'dfs admin token chunkserver'. If TOKEN is -, the command reads it from standard input, which hides it from other users of this machine.
With a token from 'dfs admin token master', the machine also becomes a master, which first copies the metadata from the leader. A cluster with three masters tolerates the failure of any one. An existing chunkserver on the machine is kept.
With --replace, the machine takes over the id, rack and class of a dead chunkserver, and then receives copies of its replicas. The old machine loses access. The request is refused while the old chunkserver is alive (use 'dfs admin drain' for that case), or has data that no other chunkserver has. If the command fails, run it again to resume.
With --keep-config, the server keeps its configuration file, with your directories, addresses, audit log and other settings. The command changes only the keys that name the cluster and its masters. Use it to join a machine again, or after you have copied the file from the machine that this one replaces.

Examples:
  dfs join store1 -                     add a server
  dfs join store1 - --replace store3    replace a dead chunkserver`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := dfs.ParseClass(j.class); err != nil {
				return fmt.Errorf("--class: %w", err)
			}
			masters, token, err := tokenArgs(cmd.Context(), env, args, auth.Chunkserver, auth.Master)
			if err != nil {
				return err
			}
			if token.Role == auth.Master {
				return j.asMaster(cmd.Context(), masters, token, asJSON)
			}
			command, err := j.chunkserver(cmd.Context(), masters, token)
			if err != nil {
				return err
			}
			if asJSON {
				cli.EncodeJSON(env.Out, map[string]any{"server": j.id.String(), "command": command}, "")
				return nil
			}
			cli.PrintWrapped(env.Out, "Joined as chunkserver %s. To start it, run:\n\n  %s\n", j.id, command)
			return nil
		},
	}
	j.AddFlags(c)
	c.Flags().StringVar(&j.advertise, "advertise", "", "address or host name at which other machines reach this one")
	c.Flags().BoolVar(&j.masterOnly, "no-chunkserver", false, "with a master token: run only a master on this machine")
	c.Flags().StringVar(&j.class, "class", "", "class of the chunkserver for storage policies, such as ssd")
	c.Flags().StringVar(&j.replace, "replace", "", "id or address of the dead chunkserver that this machine replaces")
	c.Flags().BoolVar(&j.keepConfig, "keep-config", false, "keep the settings in the existing master.toml or chunkserver.toml")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// joiner makes this machine a chunkserver.
type joiner struct {
	InstallDirs
	env       *cli.Env
	advertise string
	replace   string // the chunkserver that this machine replaces; "" if none
	id        dfs.ServerID
	keyFile   string // holds the chunkserver's private key until the join completes

	keepConfig bool // use the existing configuration files

	masterID   string // the id of the new master
	masterOnly bool   // join as a master without a chunkserver
	class      string
}

// chunkserver gets a certificate, writes the configuration, and returns the command that starts the
// chunkserver.
func (j *joiner) chunkserver(ctx context.Context, masters []string, token auth.Token) (command string, err error) {
	name, settings := j.File("chunkserver"), config.DefaultChunkserver()
	kept, err := j.loadKept("chunkserver", settings)
	if err == nil && kept {
		err = checkKeptDirs(name, append([]string{settings.TLSDir}, settings.Dirs...)...)
	} else {
		settings.Dirs, settings.TLSDir = []string{j.dataDir("chunks")}, j.tlsDir("chunkserver")
		settings.Listen = anyAddress(cli.HostOf(masters[0]), ChunkserverPort)
	}
	if err != nil {
		return "", err
	}
	data, known, err := firstIdentity(settings.Dirs)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(name); err == nil && !kept {
		if known.Server == 0 {
			return "", fmt.Errorf("%s exists: this machine is already a chunkserver. To join again, add --keep-config", name)
		}
		return "", fmt.Errorf("%s exists: this machine is already a chunkserver, and %s has data of cluster %s. "+
			"To rejoin that cluster with the data, add --keep-config. "+
			"To join another cluster, also empty the directory, which discards the data", name, data, known.Cluster)
	}
	advertise, err := daemon.AdvertisedAddr(j.advertise, settings.Listen, masters...)
	if err != nil {
		return "", err
	}
	if err := j.Prepare(); err != nil {
		return "", err
	}
	if err := prepareDirs("chunkserver", settings.TLSDir); err != nil { // The chunkserver can start without some of its disks.
		return "", err
	}
	j.keyFile = filepath.Join(settings.TLSDir, "replacing.key")
	member, rack, err := j.member(ctx, masters, token, data, known)
	if err != nil {
		return "", err
	}
	warnOfClockSkew(j.env, member)
	warnOfDefaultClass(j.env, member, cmp.Or(j.class, member.ReplacedClass, settings.Class), name)
	if err := member.Save(filepath.Join(settings.TLSDir, config.ChunkserverFile)); err != nil {
		return "", fmt.Errorf("saving the certificate: %w", err)
	}
	write, keys := updateConfig, membershipKeys(member)
	if !kept {
		write, keys = WriteConfig, append([][2]any{
			{"dirs", settings.Dirs},
			{"listen", settings.Listen},
			{"masters", member.Masters},
			{"tls_dir", settings.TLSDir},
			{"http_listen", "127.0.0.1:7490"},
		}, deploymentKey(member)...)
	}
	if j.advertise != "" { // otherwise each start detects the address, which may change
		keys = append(keys, [2]any{"advertise", advertise})
	}
	if rack != "" {
		keys = append(keys, [2]any{"rack", rack})
	}
	if class := cmp.Or(j.class, member.ReplacedClass); class != "" {
		keys = append(keys, [2]any{"class", class})
	}
	err = j.chownTo("dfs", append(settings.Dirs, settings.TLSDir)...)
	if err == nil { // last, because this file makes a rerun after a failure refuse to start
		err = write(name, keys)
	}
	if err == nil {
		err = os.Remove(j.keyFile)
	}
	return j.InstallDirs.command("chunkserver"), err
}

// warnOfDefaultClass warns if a chunkserver is the only one without a class. file is its
// configuration.
func warnOfDefaultClass(env *cli.Env, m *join.Membership, class, file string) {
	if class, _ = dfs.ParseClass(class); class == "" && len(m.Classes) > 0 {
		cli.PrintWrapped(env.Err, "dfs: all other chunkservers have a class (%s), so all data without a policy will move to this one; "+
			"to avoid that, set 'class' in %s before you start it\n", strings.Join(m.Classes, ", "), file)
	}
}

// firstIdentity returns the first of a chunkserver's directories that has data, and its identity.
// If none has, it returns the first directory.
func firstIdentity(dirs []string) (dir string, id store.Identity, err error) {
	if len(dirs) == 0 {
		return "", id, errors.New("the chunkserver's configuration has no dirs")
	}
	for _, dir := range dirs {
		if id, err := IdentityIn(dir); err != nil || id.Server != 0 {
			return dir, id, err
		}
	}
	return dirs[0], id, nil
}

// member gets a certificate for the chunkserver whose data is in the data directory, or for a new
// one. With --replace, rack is the rack of the replaced chunkserver.
func (j *joiner) member(
	ctx context.Context, masters []string, token auth.Token, data string, known store.Identity,
) (m *join.Membership, rack string, err error) {
	err = join.MakePublicDir(filepath.Dir(data)) // the daemon's user must be able to traverse it
	if err == nil {
		err = os.MkdirAll(data, 0o700)
	}
	if err != nil {
		return nil, "", err
	}
	if known.Server != 0 && j.replace != "" {
		return nil, "", fmt.Errorf("%s has usable data of chunkserver %s; omit --replace to rejoin with it. To replace another chunkserver, empty that directory first", data, known.Server)
	}
	key, err := join.KeptKey(j.keyFile)
	if err != nil {
		return nil, "", fmt.Errorf("cannot store certificates: %w", err)
	}
	if j.replace == "" {
		if known.Server != 0 {
			key.Meets = func(master auth.Identity) error { return checkSameCluster(data, known.Cluster, master.Cluster) }
		}
		j.id = cmp.Or(known.Server, dfs.ServerID(key.Server()))
		m, err = key.Join(ctx, nil, masters, token, j.id.String())
		return m, "", cli.NoMaster(masters, err)
	}
	if m, rack, err = key.Replace(ctx, nil, masters, token, j.replace); err == nil {
		j.id, err = dfs.ParseServerID(m.Holder.Identity().ID)
	}
	return m, rack, cli.NoMaster(masters, err)
}

// checkSameCluster refuses a chunkserver whose data belongs to a cluster other than the master's,
// because it could not start there.
func checkSameCluster(data string, had, answers dfs.ClusterID) error {
	if had == answers {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrNoAccess,
		"%s has data of cluster %s, but the master belongs to cluster %s. To discard that data, empty the directory and run the command again",
		data, had, answers)
}

// IdentityIn returns the identity of the chunkserver whose data is in dir, or zero if dir has none.
func IdentityIn(dir string) (store.Identity, error) {
	disk, err := vfs.OS(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return store.Identity{}, nil
	}
	if err != nil {
		return store.Identity{}, fmt.Errorf("data directory: %w", err)
	}
	id, err := store.ReadIdentity(store.Disk{Name: dir, FS: disk})
	err = errors.Join(err, disk.Close())
	if errors.Is(err, fs.ErrNotExist) {
		return store.Identity{}, nil
	}
	return id, err
}

// LoginCommand returns `dfs login`.
func LoginCommand(env *cli.Env) *cobra.Command {
	var asJSON, keepCurrent bool
	var keyFile, name string
	c := &cobra.Command{
		Use: "login ADDRESS TOKEN", Short: "Log in to a cluster from this machine", Args: cobra.ExactArgs(2),
		Long: `Log in to the cluster whose master is at ADDRESS. The login applies to all of your commands, mounts and programs on this machine.
Get the token from 'dfs admin token client NAME'. A token from 'dfs admin token admin NAME' also lets you administer the cluster, and gives root access to all files. If TOKEN is -, the command reads it from standard input, which hides it from other users of this machine.
If the cluster has no administrator left, 'dfs login --ca-key FILE ADDRESS NAME' creates one. FILE is a master's tls/master/ca.pem, or a copy of it.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			member, err := Login(cmd.Context(), env, args, keyFile, name)
			if err != nil {
				return err
			}
			warnOfClockSkew(env, member)
			if keys := member.EndedKeys; len(keys) > 0 {
				fmt.Fprintf(env.Err, "dfs: these keys of earlier logins are no longer valid; their users need 'dfs key new':\n  %s\n", strings.Join(keys, "\n  "))
			}
			if err := env.StoreLogin(member, !keepCurrent); err != nil {
				return err
			}
			if member.Unrecorded != "" {
				return fmt.Errorf("logged in, replacing an earlier login: %s", member.Unrecorded)
			}
			who := member.Holder.Identity()
			_, until := member.Holder.Validity()
			if asJSON {
				cli.EncodeJSON(env.Out, map[string]any{
					"cluster_id": who.Cluster.String(), "role": who.Role, "name": who.ID, "until": until.Format(time.RFC3339),
				}, "")
				return nil
			}
			next := "dfs ls /, or dfs mount -d DIRECTORY"
			if who.Role == auth.Monitor {
				next = "dfs admin health"
			}
			if member.Holder.Users().Gateway {
				next = "dfs gateway, or systemctl enable --now dfs-gateway"
			}
			if keepCurrent {
				next = "dfs ls " + wording.QuoteOperand(cli.ShortURI(member.Masters[0], cmp.Or(member.Holder.Users().Path, "/")))
			}
			cli.PrintWrapped(env.Out, "Logged in to cluster %s as %s %s. Next, run: %s\n", who.Cluster, who.Role, who.ID, next)
			return nil
		},
	}
	c.Flags().BoolVar(&keepCurrent, "keep-current", false, "do not make this the current cluster, as for the source of a mirror")
	c.Flags().StringVar(&keyFile, "ca-key", "", "file with the key of the cluster's certificate authority; pass the new administrator's name in place of the token")
	c.Flags().StringVar(&name, "name", "", "for a token that was created with --prefix: the rest of this machine's name; other tokens assign the whole name")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// Login obtains a membership with a token or, if keyFile is set, with the CA's key in that file.
// suffix follows the token's name prefix, if it has one.
func Login(ctx context.Context, env *cli.Env, args []string, keyFile, suffix string) (*join.Membership, error) {
	if keyFile == "" {
		masters, token, err := tokenArgs(ctx, env, args, auth.Client, auth.Admin, auth.Monitor)
		if err != nil {
			return nil, err
		}
		if err := checkWritableDir(env.ConfigDir); err != nil {
			return nil, fmt.Errorf("cannot store certificates: %w", err)
		}
		key, err := join.KeptKey(env.PendingKeyFile())
		if err != nil {
			return nil, fmt.Errorf("cannot store certificates: %w", err)
		}
		m, err := key.Join(ctx, nil, masters, token, suffix)
		return m, cli.NoMaster(masters, err)
	}
	masters, err := cli.ParseMasters(args[0])
	if err != nil {
		return nil, &cli.UsageError{Text: fmt.Sprintf("address: %v", err)}
	}
	text, err := os.ReadFile(keyFile)
	if err != nil {
		return nil, err
	}
	ca, err := auth.ParseCA(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	m, err := join.JoinByKey(ctx, nil, masters, ca, args[1])
	return m, cli.NoMaster(masters, err)
}

// tokenArgs parses the master addresses and a token, which must be for one of the roles.
func tokenArgs(ctx context.Context, env *cli.Env, args []string, roles ...auth.Role) ([]string, auth.Token, error) {
	masters, err := cli.ParseMasters(args[0])
	if err != nil {
		return nil, auth.Token{}, &cli.UsageError{Text: fmt.Sprintf("address: %v", err)}
	}
	text := args[1]
	if text == "-" {
		if text, err = readToken(ctx, env); err != nil {
			return nil, auth.Token{}, err
		}
	}
	token, err := auth.ParseToken(text)
	if err != nil {
		return nil, token, err
	}
	if slices.Contains(roles, token.Role) {
		return masters, token, nil
	}
	if token.Role.Numbered() {
		return nil, token, fmt.Errorf("this is a %s token; use it with 'dfs join'", token.Role)
	}
	return nil, token, errors.New("this is a login token; use it with 'dfs login'")
}

// maxClockSkew is the largest offset from the master's clock that causes no warning.
const maxClockSkew = time.Minute

func warnOfClockSkew(env *cli.Env, m *join.Membership) {
	if d := m.ClockBehind.Round(time.Second); d.Abs() > maxClockSkew {
		word := "behind"
		if d < 0 {
			word = "ahead of"
		}
		cli.PrintWrapped(env.Err, "dfs: this machine's clock is %v %s the master's; correct it, or certificates may be rejected\n", d.Abs(), word)
	}
}

// readToken reads a token from standard input. A pasted token may span several lines, so it reads
// until the token parses, the input ends, or the user enters an empty line.
func readToken(ctx context.Context, env *cli.Env) (string, error) {
	f, ok := env.In.(*os.File)
	asks := ok && cli.IsTerminal(f)
	text, lines := "", bufio.NewReader(io.LimitReader(cli.InterruptibleReader{Ctx: ctx, R: env.In}, 4096))
	for {
		if asks {
			fmt.Fprint(env.Err, "Token: ")
		}
		line, err := lines.ReadString('\n')
		if asks && ctx.Err() != nil {
			fmt.Fprintln(env.Err) // start the shell's prompt on a new line
		}
		text += line
		if errors.Is(err, io.EOF) || asks && strings.TrimSpace(line) == "" {
			return text, nil
		}
		if err != nil {
			return "", fmt.Errorf("reading the token: %w", err)
		}
		if _, err := auth.ParseToken(text); err == nil && lines.Buffered() == 0 { // A file may have a second token.
			return text, nil
		}
	}
}
