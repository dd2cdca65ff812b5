#!/usr/bin/env bash
# Runs a check as process 1 of a machine of its own, the lab: `cargo xtask deploy` calls this.
#
# The lab has its own root, network, processes and cgroups, and no route out. All that it writes stays in
# memory, and ends with it. It cannot change the kernel's parameters, except those of its own network, and it
# never joins the memory controller.
set -euo pipefail

if (($# < 2)); then
    echo "usage: $0 ROOT SCRIPT [PATH_OUTSIDE PATH_INSIDE]..." >&2
    exit 2
fi
hierarchies=(blkio cpu cpuacct cpuset devices freezer pids systemd unified)

if (($$ != 1)); then
    group=dynamo-lab-$$
    for hierarchy in "${hierarchies[@]}"; do
        if [[ ! -w /sys/fs/cgroup/$hierarchy/cgroup.procs ]]; then
            echo "cannot make the lab: it needs the hybrid layout of cgroups, with /sys/fs/cgroup/$hierarchy" >&2
            exit 1
        fi
    done
    trap 'find /sys/fs/cgroup/*/"$group" -depth -type d -delete' EXIT
    for hierarchy in "${hierarchies[@]}"; do
        mkdir -p "/sys/fs/cgroup/$hierarchy/$group"
    done
    for file in cpuset.cpus cpuset.mems; do
        cat "/sys/fs/cgroup/cpuset/$file" >"/sys/fs/cgroup/cpuset/$group/$file"
    done
    (
        for hierarchy in "${hierarchies[@]}"; do
            echo $BASHPID >"/sys/fs/cgroup/$hierarchy/$group/cgroup.procs"
        done
        exec setpriv --pdeathsig KILL unshare --mount --net --pid --uts --ipc --cgroup --kill-child "$0" "$@"
    )
    exit
fi

system=$1 script=$2 tree=$(realpath "$(dirname "$0")/../../..")
shift 2
mount --types=tmpfs lab /run
root=/run/root
mkdir /run/{changes,work} $root
mount --types=overlay --options="lowerdir=$system,upperdir=/run/changes,workdir=/run/work" lab $root
cd $root

set -- "$tree" /source "$@"
while (($#)); do
    if [[ -d $1 ]]; then mkdir -p ".$2"; else touch ".$2"; fi
    mount --bind --options=ro "$1" ".$2"
    shift 2
done
mount --types=proc proc proc
for folder in fs kernel vm; do
    mount --bind --options=ro "proc/sys/$folder" "proc/sys/$folder"
done
mount --types=sysfs --options=ro sysfs sys
# Container engines put overlays on their folders, which must not be overlays themselves.
for folder in dev run var/lib var/log sys/fs/cgroup; do
    mount --types=tmpfs --options=mode=755 lab $folder
done
cp --archive /dev/{full,null,random,tty,urandom,zero} dev/
mkdir dev/{pts,shm}
mount --types=devpts --options=newinstance,ptmxmode=666 devpts dev/pts
for link in pts/ptmx:ptmx /proc/self/fd:fd fd/0:stdin fd/1:stdout fd/2:stderr null:kmsg; do
    ln --symbolic "${link%:*}" "dev/${link#*:}"
done
for hierarchy in "${hierarchies[@]}"; do
    case $hierarchy in
    unified) kind=(--types=cgroup2) ;;
    systemd) kind=(--types=cgroup "--options=none,name=systemd") ;;
    *) kind=(--types=cgroup "--options=$hierarchy") ;;
    esac
    mount --mkdir "${kind[@]}" cgroup "sys/fs/cgroup/$hierarchy"
done
echo '127.0.0.1 localhost' >etc/hosts
echo 'nameserver 127.0.0.1' >etc/resolv.conf
echo 0123456789abcdef0123456789abcdef >etc/machine-id

mkdir old
pivot_root . old
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
hash -r
umount --lazy /old
mount --make-rshared /
hostname lab
ip link set lo up
cd /source
# The caller's settings and proxies must reach neither the tools nor the containers.
exec env --ignore-environment PATH=$PATH HOME=/root docker-init -- python3 -u -B "scripts/checks/deploy/$script"
