"""Administration of a cluster."""

from headwater.kafka.admin.acls import ACL as ACL
from headwater.kafka.admin.acls import ACLFilter as ACLFilter
from headwater.kafka.admin.acls import ACLOperation as ACLOperation
from headwater.kafka.admin.acls import ACLPermissionType as ACLPermissionType
from headwater.kafka.admin.acls import ACLResourcePatternType as ACLResourcePatternType
from headwater.kafka.admin.acls import ResourcePattern as ResourcePattern
from headwater.kafka.admin.acls import ResourcePatternFilter as ResourcePatternFilter
from headwater.kafka.admin.acls import ResourceType as ResourceType
from headwater.kafka.admin.client import KafkaAdminClient as KafkaAdminClient
from headwater.kafka.admin.configs import AlterConfigOp as AlterConfigOp
from headwater.kafka.admin.configs import ConfigFilterType as ConfigFilterType
from headwater.kafka.admin.configs import ConfigResource as ConfigResource
from headwater.kafka.admin.configs import ConfigResourceType as ConfigResourceType
from headwater.kafka.admin.configs import ConfigSourceType as ConfigSourceType
from headwater.kafka.admin.configs import ConfigType as ConfigType
from headwater.kafka.admin.features import UpdateFeatureType as UpdateFeatureType
from headwater.kafka.admin.groups import GroupState as GroupState
from headwater.kafka.admin.groups import GroupType as GroupType
from headwater.kafka.admin.groups import MemberToRemove as MemberToRemove
from headwater.kafka.admin.topics import NewPartitions as NewPartitions
from headwater.kafka.admin.topics import NewTopic as NewTopic
from headwater.kafka.admin.users import ScramMechanism as ScramMechanism
from headwater.kafka.admin.users import UserScramCredentialDeletion as UserScramCredentialDeletion
from headwater.kafka.admin.users import UserScramCredentialUpsertion as UserScramCredentialUpsertion
from headwater.kafka.structs import OffsetSpec as OffsetSpec
from headwater.kafka.structs import OffsetTimestamp as OffsetTimestamp
