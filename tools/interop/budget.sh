# Compares what a client's test costs a local cluster with its row in budgets.txt. Source this file before
# "dfs local up", and put "budget_start CLUSTER_DIR" and "budget_check ROW" around the test. It needs curl.

budgets=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/budgets.txt

# Each server logs the port of its metrics. Chunkservers would not see the bytes of local reads.
export DFS_{MASTER,CHUNKSERVER,GATEWAY}_HTTP_LISTEN=127.0.0.1:0 DFS_CHUNKSERVER_LOCAL_READS=off

# budget_counters prints a line for each running server: its address, and a number for each column of the table.
budget_counters() {
  local log address metrics
  for log in "$budget_cluster"/logs/{master,chunkserver,gateway}*.log; do
    [ -e "$log" ] || continue
    address=$(sed -n '/"for":"http_listen"/s/.*"address":"\([^"]*\)".*/\1/p' "$log" | tail -1)
    [ -n "$address" ] || { echo "$log names no address for metrics" >&2; return 1; }
    metrics=$(curl -fs --noproxy '*' --max-time 30 "http://$address/metrics") || case $? in
      7) continue ;; # The test has killed this server.
      *) echo "cannot read the metrics at $address" >&2; return 1 ;;
    esac
    awk -v address="$address" '
      /^dfs_gateway_request_duration_seconds_count/ { n[1] += $NF }
      /^dfs_master_client_calls_total/ { n[2] += $NF }
      /^dfs_(master|chunkserver)_read_bytes_total/ { n[3] += $NF / 2^20 }
      /^dfs_(master|chunkserver_primary)_written_bytes_total/ { n[4] += $NF / 2^20 }
      END { printf "%s %f %f %f %f\n", address, n[1], n[2], n[3], n[4] }' <<<"$metrics"
  done
}

budget_start() {
  budget_cluster=$1
  budget_before=$(budget_counters)
}

# budget_check prints the cost since budget_start, and fails if it exceeds the row or if there is no such row.
# What a killed server has counted is lost.
budget_check() {
  local after
  after=$(budget_counters) || return
  awk -v row="$1" '
    part == "table" && $1 == row { split($0, limit) }
    part == "before" { for (i = 2; i <= 5; i++) before[$1, i] = $i }
    part == "after" { for (i = 2; i <= 5; i++) used[i] += $i - before[$1, i] }
    END {
      split(",requests,master calls,MiB read,MiB written", unit, ",")
      if (!(1 in limit)) problem = "budgets.txt has no row " row ": "
      else if (used[3] <= 0) problem = "the servers have counted nothing: "
      for (i = 2; i <= 5; i++) {
        if (!problem && used[i] > limit[i] + 0) problem = "over the budget: "
        cost = cost sprintf("%s%.0f of %d %s", i > 2 ? ", " : "", used[i], limit[i], unit[i])
      }
      print problem cost
      exit problem != ""
    }' part=table "$budgets" part=before <(echo "$budget_before") part=after <(echo "$after")
}
