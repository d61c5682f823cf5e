"""Sending processes, which are separate from the measuring one."""
import multiprocessing
import resource
import time

CONTEXT = multiprocessing.get_context("fork")


class Senders:
    """One process per job `(work, *arguments)`. Each calls `work(number, until, *arguments)`, whose counts are added up."""

    def __init__(self, seconds, jobs):
        self.pipe, theirs = CONTEXT.Pipe(duplex=False)
        until = time.monotonic() + seconds
        self.processes = [CONTEXT.Process(target=run, args=(theirs, work, number, until, arguments), daemon=True)
                          for number, (work, *arguments) in enumerate(jobs)]
        for process in self.processes:
            process.start()
        theirs.close()
        self.counts, self.waiting = {}, len(self.processes)

    def running(self):
        """Collects counts. Returns `True` if a process has not finished."""
        while self.waiting and self.pipe.poll():
            for key, value in self.pipe.recv().items():
                self.counts[key] = self.counts.get(key, 0) + value
            self.waiting -= 1
        return self.waiting > 0

    def end(self):
        for process in self.processes:
            process.join(10)
            if process.is_alive():
                process.kill()
                process.join()
        self.pipe.close()


def run(pipe, work, number, until, arguments):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    try:
        pipe.send(work(number, until, *arguments))
    except BaseException as problem:  # Reported as a problem, while the others continue.
        pipe.send({f"sender failed: {problem!r}": 1})
        raise
