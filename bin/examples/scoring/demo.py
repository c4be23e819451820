"""Trains a classifier of handwritten digits, and scores a stream of unseen images with two workers, then with one."""

import json
from collections import Counter

import joblib
from confluent_kafka import ConsumerGroupState
from sklearn.datasets import load_digits
from sklearn.neighbors import KNeighborsClassifier
from stage import Stage, run
from streaming import new_producer, read_all, send

TRAINING_IMAGES = 1000
PARTITIONS = 4


def is_balanced(stage: Stage, workers: int) -> bool:
    if stage.name not in [group.group_id for group in stage.admin.list_consumer_groups().result().valid]:
        return False
    group = stage.admin.describe_consumer_groups([stage.name])[stage.name].result()
    if group.state != ConsumerGroupState.STABLE:
        return False
    return [len(member.assignment.topic_partitions) for member in group.members] == [PARTITIONS // workers] * workers


def demo(stage: Stage) -> None:
    pixels, labels = load_digits(return_X_y=True)
    model = KNeighborsClassifier(n_neighbors=1, algorithm="ball_tree").fit(pixels[:TRAINING_IMAGES], labels[:TRAINING_IMAGES])
    model_file = stage.directory / "model.joblib"
    joblib.dump(model, model_file)
    images, predictions = stage.topic("images", PARTITIONS), stage.topic("predictions", PARTITIONS)
    producer = new_producer(stage.bootstrap)

    def stream(numbers: range) -> None:
        for number in numbers:
            send(producer, images, str(number), pixels[number].tolist())
        producer.flush()
        stage.wait_until_consumed(images)

    unseen = range(TRAINING_IMAGES, len(labels))
    workers = [stage.start("score.py", images, predictions, model_file, name) for name in ("worker-1", "worker-2")]
    stage.wait_for("both workers to join the group", lambda: is_balanced(stage, len(workers)))
    print(f"Two workers share {PARTITIONS} partitions.")
    stream(unseen[:400])
    workers[1].terminate()
    stage.join(workers[1])
    print("worker-2 left the group, and worker-1 takes over its partitions.\n")
    stream(unseen[400:])

    # Predictions are keyed by image, so a repeated one replaces the first.
    results = {int(message.key()): json.loads(message.value()) for message in read_all(stage.bootstrap, predictions)}
    for worker, count in sorted(Counter(result["worker"] for result in results.values()).items()):
        print(f"{worker} scored {count} images")
    correct = sum(result["digit"] == labels[number] for number, result in results.items())
    print(f"{correct} of {len(results)} predictions are correct ({correct / len(results):.1%}).\n")
    sample = unseen[:4]
    for row in range(8):
        print("  ".join("".join(" .+#@"[int(ink) // 4] * 2 for ink in pixels[number].reshape(8, 8)[row]) for number in sample))
    print("  ".join(f"predicted {results[number]['digit']}".center(16) for number in sample))
    stage.wait_for_enter()


if __name__ == "__main__":
    run(demo)
