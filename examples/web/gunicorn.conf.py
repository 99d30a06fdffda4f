"""Registers each worker, and lets it run the job. The late imports let `cluster` be reloaded."""


def post_worker_init(worker: object) -> None:
    import cluster

    cluster.start()


def worker_exit(server: object, worker: object) -> None:
    import cluster

    cluster.running.close()
