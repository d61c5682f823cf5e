#!/bin/sh
# Plays a sweep as a job array of Slurm. README.md is the manual.
#
#     sbatch [--array=0-63] packaging/sweep/slurm.sbatch SIM SEEDS [SHARDS]
#
# SIM is the path of the program on the nodes, and SEEDS a range such as 0..100000. Each task plays the shard with its number.
# SHARDS is the size of the whole array. Give it to repeat some tasks, as with --array=3,7.
#
#SBATCH --job-name=sim-sweep
#SBATCH --array=0-15
#SBATCH --cpus-per-task=1
#SBATCH --mem=512M
#SBATCH --time=02:00:00
#SBATCH --output=sweep-%A_%a.log
#SBATCH --open-mode=append
#SBATCH --requeue
set -eu

fail() {
    echo "$1" >&2
    exit 2
}

[ $# -ge 2 ] || fail "usage: sbatch slurm.sbatch SIM SEEDS [SHARDS]"
[ -n "${SLURM_ARRAY_TASK_ID:-}" ] || fail "not a task of a job array: submit this script with sbatch"
# Task numbers are distinct and not negative, so the largest one shows whether they are 0 to N-1.
[ $# -ge 3 ] || [ "$SLURM_ARRAY_TASK_MAX" -eq $((SLURM_ARRAY_TASK_COUNT - 1)) ] ||
    fail "the tasks are not numbered 0 to N-1: use for example --array=0-15, or give the number of shards after the seeds"

exec "$1" sweep --seeds "$2" --shard "$SLURM_ARRAY_TASK_ID/${3:-$SLURM_ARRAY_TASK_COUNT}" --jobs "${SLURM_CPUS_PER_TASK:-1}" --format json
