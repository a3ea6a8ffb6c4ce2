"""A Kafka broker that keeps its metadata in ZooKeeper."""

from collections.abc import Callable
from typing import ClassVar

from application import INSTALLED, Application, configuration
from stores import connect_zookeeper, output
from year_hosts import Host

JAVA = ("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{INSTALLED}/kafka/classes:{INSTALLED}/kafka/jars/*")
MESSAGES = 20


class Kafka(Application):
    name = "Kafka"
    user = "kafka"
    program = "kafka"
    needs: ClassVar[dict[str, str]] = {"kafka": "kafka/classes/Messages.class"}

    def __init__(self, hosts: list[Host], voter: Callable[[], str]) -> None:
        """`voter` returns the address of a voter that runs."""
        super().__init__(hosts)
        self.voter = voter
        self.topics: list[str] = []
        self.first_session: int | None = None

    def session(self) -> int | None:
        """The session that has registered the broker."""
        client = connect_zookeeper(self.folder(), self.voter())
        try:
            registration = client.exists("/kafka/brokers/ids/1")
            return int(registration.ephemeralOwner) if registration else None
        finally:
            client.stop()
            client.close()

    def ask(self, *words: str) -> None:
        output(*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "Messages", f"{self.hosts[0].address}:9092", *words)

    def fill_new_topic(self) -> None:
        topic = f"topic-{len(self.topics)}"
        self.ask("create", topic)
        self.ask("produce", topic, "0", str(MESSAGES))
        self.topics.append(topic)

    def start(self) -> None:
        host, = self.hosts
        self.launch(host, "server.properties", configuration("server.properties", host), f"{' '.join(JAVA)} kafka.Kafka /etc/kafka/server.properties")
        self.wait_until("the broker's registration", self.session)
        self.first_session = self.session()
        self.fill_new_topic()

    def check_undisturbed(self) -> None:
        self.fill_new_topic()
        assert self.session() == self.first_session, "the broker has lost its session"

    def finish(self) -> str:
        for topic in self.topics:
            self.ask("consume", topic, str(MESSAGES))
        assert self.session() == self.first_session, "the broker has lost its session"
        return f"the broker kept its session, and created a topic during each outage; all {MESSAGES * len(self.topics)} messages were consumed"
